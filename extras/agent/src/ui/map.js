// The cluster map, which arranges members around this agent by round-trip time (RTT).

import {
  byId, colorOf, createSvg, fragmentFor, isSameName, rttOf, statusOf, updateChildren,
} from './elements.js'
import { boxOfDot, boxOfText, labelDots, overlap } from './labels.js'
import { isUnhealthy } from './services.js'

/** With more members than this, the map omits the lines from this agent to the others. */
const MAX_SPOKES = 12
/** Healthy members beyond this limit are omitted, because rendering them would take seconds. */
const MAX_SHOWN = 500
const HEIGHT = 440
/** The room for labels outside the outermost members. */
const MARGIN = 30
/** Half the width of the strip above the center that dots leave free for the rings' texts. */
const SCALE_HALF_WIDTH = 28

/**
 * Draws the map. This agent is in the center. The others are sorted by name around it, at a
 * distance that grows logarithmically with their RTT. `current` is the name of the selected member.
 */
export function drawMap(cluster, current) {
  const width = byId('map').clientWidth
  const extent = setExtent('map', width, HEIGHT)
  const [local, ...others] = limitDots(createDots(cluster, current))
  const times = others.map(it => it.member.rtt_us).filter(Boolean)
  const low = Math.log10(Math.max(50, Math.min(...times, 1e6))) - .5
  const high = Math.max(low + 1, Math.log10(Math.max(...times, 1)) + .2)
  const outermost = Math.max(0, Math.min(...extent) - MARGIN)
  const radius = us => {
    const share = (Math.log10(us || 10 ** high) - low) / (high - low)
    return outermost * (.4 + .6 * Math.min(1, Math.max(0, share)))
  }
  Object.assign(local, { x: 0, y: 0, size: 14 })
  const size = Math.max(2.5, Math.min(11, 240 / others.length))
  others.forEach((dot, index) => {
    // A member in trouble must stand out among hundreds.
    dot.size = dot.isImportant ? Math.max(7, size) : size
    const distance = radius(dot.member.rtt_us)
    const start = Math.asin(Math.min(1, (SCALE_HALF_WIDTH + dot.size) / distance))
    const angle = start + 2 * (Math.PI - start) * (index + .5) / others.length
    dot.x = distance * Math.sin(angle)
    dot.y = -distance * Math.cos(angle)
  })
  const dots = [local, ...others]
  const [rings, scale, reserved] = [[], [], []]
  for (let power = Math.ceil(low); power <= high && times.length > 0; power++) {
    const ring = radius(10 ** power)
    const text = `${10 ** (power - 3)} ms`
    const box = boxOfText(text, 0, -ring - 3)
    rings.push(createSvg('circle', { class: 'ring', r: ring }))
    const obstacles = [...reserved, ...dots.map(boxOfDot)]
    if (!obstacles.some(it => overlap(it, box))) {
      scale.push(createSvg('text', { class: 'scale', y: -ring - 3 }, text))
      reserved.push(box)
    }
  }
  const spokes = (others.length <= MAX_SPOKES ? others : []).map(({ x, y }) => {
    return createSvg('line', { class: 'spoke', x2: x, y2: y })
  })
  const { lines, texts } = labelDots('map', dots, extent, reserved)
  const symbols = dots.toSorted((a, b) => a.isImportant - b.isImportant).map(symbol)
  const background = createSvg('g', {}, rings, spokes)
  updateChildren('map', background, lines, ...symbols, createSvg('g', {}, scale), texts)
}

/**
 * Makes one unit of a map one pixel, so that its text has the same size on every screen. Returns
 * how far the map reaches from its center.
 */
export function setExtent(id, width, height) {
  byId(id).setAttribute('viewBox', [-width / 2, -height / 2, width, height].join(' '))
  return [width / 2, height / 2]
}

/** Returns a dot for each member. This agent, the selected member and those in trouble matter. */
export function createDots({ members, instances }, current) {
  const byMember = Map.groupBy(instances, it => it.member)
  return members.map((member, index) => {
    const own = byMember.get(member.name) ?? []
    const isFailing = member.status !== 'dead' && own.some(isUnhealthy)
    const isTroubled = ['dead', 'suspect'].includes(member.status) || Boolean(member.flapping)
    const isCurrent = isSameName(member.name, current)
    return {
      member,
      instances: own,
      isLocal: index === 0,
      isFailing,
      isCurrent,
      isImportant: index === 0 || isCurrent || isTroubled || isFailing,
      color: isTroubled ? colorOf(member) : isFailing ? 'bad' : '',
    }
  })
}

export function limitDots(dots) {
  let room = MAX_SHOWN - dots.filter(it => it.isImportant).length
  return dots.filter(it => it.isImportant || room-- > 0)
}

export function symbol({ member, instances, isLocal, isFailing, isCurrent, x, y, size }) {
  const states = instances.map(it => `, ${it.service} ${it.state}`)
  const label = `${member.name}${isLocal ? ' (this agent)' : ''}: ${statusOf(member)}`
  const estimate = member.rtt_is_estimate ? `, estimated RTT ${rttOf(member)}` : ''
  const description = label + estimate + states.join('')
  const group = createSvg('a', {
    href: fragmentFor('member', member.name),
    class: colorOf(member),
    transform: `translate(${x} ${y})`,
    'aria-label': description,
    ...isCurrent && { 'aria-current': 'true' },
  }, createSvg('title', {}, description))
  group.append(createSvg('circle', { class: isLocal ? 'member local' : 'member', r: size }))
  if (member.rtt_is_estimate) {
    group.append(createSvg('circle', { class: 'estimate', r: size * .65 }))
  }
  if (member.status === 'dead') {
    const arm = size * .45
    const cross = `M${-arm} ${-arm}L${arm} ${arm}M${arm} ${-arm}L${-arm} ${arm}`
    group.append(createSvg('path', { class: 'cross', d: cross }))
  }
  if (isFailing) {
    group.append(createSvg('circle', { class: 'service bad', r: size * .6 }))
  }
  return group
}
