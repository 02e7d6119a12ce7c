// The cluster map, which arranges members around this agent by round-trip time (RTT).

import { colorOf, createSvg, fragmentFor, statusOf, updateChildren } from './elements.js'
import { isFailing } from './services.js'

/** With more members than this, the map omits names and services. */
const MAX_NAMED = 40
/** Live members beyond this limit are omitted, because rendering them would take seconds. */
const MAX_SHOWN = 500

/**
 * Draws the map. The first member is this agent, in the center. The others are sorted by name
 * around it, at a distance that grows logarithmically with their RTT. `current` is the name of the
 * selected member.
 */
export function drawMap([local, ...all], services, current) {
  const others = limitMembers(all)
  const times = others.map(it => it.rtt_us).filter(Boolean)
  const low = Math.log10(Math.max(50, Math.min(...times, 1e6))) - .5
  const high = Math.max(low + 1, Math.log10(Math.max(...times, 1)) + .2)
  const radius = us => {
    const share = (Math.log10(us || 10 ** high) - low) / (high - low)
    return 80 + 135 * Math.min(1, Math.max(0, share))
  }
  const servicesByMember = Map.groupBy(services, it => it.member)
  const place = (member, x, y, size, hasName) => {
    const group = symbol(member, servicesByMember.get(member.name) ?? [], size, hasName)
    group.setAttribute('transform', `translate(${x} ${y})`)
    if (member.name === current) {
      group.setAttribute('aria-current', 'true')
    }
    return group
  }
  const parts = []
  const scale = []
  for (let power = Math.ceil(low); power <= high; power++) {
    const ring = radius(10 ** power)
    parts.push(createSvg('circle', { class: 'ring', r: ring }))
    scale.push(createSvg('text', { class: 'scale', y: -ring - 3 }, `${10 ** (power - 3)} ms`))
  }
  const hasNames = others.length <= MAX_NAMED
  const defaultSize = Math.max(4, Math.min(13, 160 / Math.max(1, others.length)))
  others.forEach((member, index) => {
    const angle = 2 * Math.PI * (index + .5) / others.length
    const distance = radius(member.rtt_us)
    const x = distance * Math.sin(angle)
    const y = -distance * Math.cos(angle)
    if (hasNames) {
      parts.push(createSvg('line', { class: 'spoke', x2: x, y2: y }))
    }
    // A member that is not alive must stand out among hundreds.
    const size = member.status === 'alive' ? defaultSize : Math.max(9, defaultSize)
    parts.push(place(member, x, y, size, hasNames))
  })
  parts.push(place(local, 0, 0, 18, true))
  updateChildren('map', ...parts, ...scale)
}

export function limitMembers(others) {
  if (others.length <= MAX_SHOWN) {
    return others
  }
  const alive = others.filter(it => it.status === 'alive')
  const notAlive = others.filter(it => it.status !== 'alive')
  return [...notAlive, ...alive].slice(0, MAX_SHOWN)
}

export function symbol(member, instances, size, hasName) {
  const states = instances.map(it => `, ${it.service} ${isFailing(it) ? 'unhealthy' : 'healthy'}`)
  const label = `${member.name}: ${statusOf(member)}${states.join('')}`
  const group = createSvg('a', {
    href: fragmentFor('member', member.name),
    class: colorOf(member),
    'aria-label': label,
  }, createSvg('title', {}, label), createSvg('circle', { class: 'member', r: size }))
  if (member.status === 'dead') {
    const arm = size * .5
    const cross = `M${-arm} ${-arm}L${arm} ${arm}M${arm} ${-arm}L${-arm} ${arm}`
    group.append(createSvg('path', { class: 'cross', d: cross }))
  }
  if (!hasName) {
    return group
  }
  // A dot for each service, below its member.
  const dots = instances.slice(0, 8)
  dots.forEach((it, index) => {
    const color = isFailing(it) ? 'bad' : 'good'
    const cx = (index - (dots.length - 1) / 2) * 11
    group.append(createSvg('circle', { class: `service ${color}`, r: 4, cx, cy: size + 8 }))
  })
  const name = member.name.length > 18 ? `${member.name.slice(0, 17)}…` : member.name
  group.append(createSvg('text', { y: size + (dots.length > 0 ? 31 : 19) }, name))
  return group
}
