// The members around this agent, by round trip.

import { address, colourOf, replace, shape, statusOf } from './elements.js'
import { isFailing } from './services.js'

/** A map of more members has no names and services. */
const NAMED_MAX = 40
/** Further living members are left out: a browser would need seconds for them. */
const SHOWN_MAX = 500

/**
 * This agent is the first member, and in the middle. The others stand in the order of their names,
 * the farther the longer their round trip, on a logarithmic scale. `current` is the name of the
 * member that the page describes.
 */
export function drawMap([own, ...all], services, current) {
  const others = shownOf(all)
  const times = others.map(it => it.round_trip_us).filter(Boolean)
  const low = Math.log10(Math.max(50, Math.min(...times, 1e6))) - .5
  const high = Math.max(low + 1, Math.log10(Math.max(...times, 1)) + .2)
  const radius = us => {
    const share = (Math.log10(us || 10 ** high) - low) / (high - low)
    return 80 + 135 * Math.min(1, Math.max(0, share))
  }
  const offered = Map.groupBy(services, it => it.member)
  const place = (member, x, y, size, hasName) => {
    const group = symbol(member, offered.get(member.name) ?? [], size, hasName)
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
    parts.push(shape('circle', { class: 'ring', r: ring }))
    scale.push(shape('text', { class: 'scale', y: -ring - 3 }, `${10 ** (power - 3)} ms`))
  }
  const hasNames = others.length <= NAMED_MAX
  const usualSize = Math.max(4, Math.min(13, 160 / Math.max(1, others.length)))
  others.forEach((member, number) => {
    const angle = 2 * Math.PI * (number + .5) / others.length
    const distance = radius(member.round_trip_us)
    const x = distance * Math.sin(angle)
    const y = -distance * Math.cos(angle)
    if (hasNames) {
      parts.push(shape('line', { class: 'spoke', x2: x, y2: y }))
    }
    // One that is not alive must be found among hundreds.
    const size = member.status === 'alive' ? usualSize : Math.max(9, usualSize)
    parts.push(place(member, x, y, size, hasNames))
  })
  parts.push(place(own, 0, 0, 18, true))
  replace('map', ...parts, ...scale)
}

function shownOf(others) {
  if (others.length <= SHOWN_MAX) {
    return others
  }
  const alive = others.filter(it => it.status === 'alive')
  const gone = others.filter(it => it.status !== 'alive')
  return [...gone, ...alive].slice(0, SHOWN_MAX)
}

function symbol(member, offered, size, hasName) {
  const states = offered.map(it => `, ${it.service} ${isFailing(it) ? 'fails' : 'works'}`)
  const label = `${member.name}: ${statusOf(member)}${states.join('')}`
  const group = shape('a', {
    href: address('member', member.name),
    class: colourOf(member),
    'aria-label': label,
  }, shape('title', {}, label), shape('circle', { class: 'member', r: size }))
  if (member.status === 'dead') {
    const arm = size * .5
    const cross = `M${-arm} ${-arm}L${arm} ${arm}M${arm} ${-arm}L${-arm} ${arm}`
    group.append(shape('path', { class: 'cross', d: cross }))
  }
  if (!hasName) {
    return group
  }
  // A dot for each service, below its member.
  const dots = offered.slice(0, 8)
  dots.forEach((it, place) => {
    const colour = isFailing(it) ? 'bad' : 'good'
    const left = (place - (dots.length - 1) / 2) * 11
    group.append(shape('circle', { class: `service ${colour}`, r: 4, cx: left, cy: size + 8 }))
  })
  const name = member.name.length > 18 ? `${member.name.slice(0, 17)}…` : member.name
  group.append(shape('text', { y: size + (dots.length > 0 ? 31 : 19) }, name))
  return group
}
