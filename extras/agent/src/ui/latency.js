// The latency map, which projects network coordinates onto the plane in which they differ most
// (principal component analysis). Members that would overlap move to the nearest free spot.

import { byId, createSvg, milliseconds, setText, updateChildren } from './elements.js'
import { limitMembers, symbol } from './map.js'

/** With more members than this, the map omits names. */
const MAX_NAMED = 16
/** Half of the width and of the height of the area for members, in SVG units. */
const EXTENT = [300, 170]
/** The distance between the spots at which a member can be drawn. */
const GRID = 10
const POWER_ITERATIONS = 30

/** Draws the map, or hides it if `entries`, the response of `v1/coordinates`, is `null`. */
export function drawLatencyMap(members, entries) {
  byId('latency-section').hidden = !entries
  const coordinates = new Map(entries?.map(it => [it.name, it.coordinate]))
  const missing = members.filter(it => !coordinates.get(it.name)).map(it => it.name)
  const names = missing.length > MAX_NAMED ? `${missing.length} members` : missing.join(', ')
  setText('latency-missing', names && `Without coordinates: ${names}.`)
  const shown = limitMembers(members.filter(it => coordinates.get(it.name)))
  if (shown.length === 0) {
    updateChildren('latency')
    return
  }
  const points = project(shown.map(it => coordinates.get(it.name).position))
  const reach = points.flatMap(point => point.map((it, axis) => Math.abs(it) / EXTENT[axis]))
  const secondsPerUnit = Math.max(1e-7, ...reach) * 1.2
  const hasNames = shown.length <= MAX_NAMED
  const spots = spread(points.map(it => times(it, 1 / secondsPerUnit)), hasNames)
  const symbols = shown.map((member, index) => {
    const group = symbol(member, [], hasNames ? 8 : 5, hasNames)
    group.setAttribute('transform', `translate(${spots[index].join(' ')})`)
    return group
  })
  updateChildren('latency', ...symbols, ...scaleBar(secondsPerUnit))
}

/** Returns the first two principal components of each position, centered on the map. */
function project(positions) {
  const mean = times(positions.reduce(plus), 1 / positions.length)
  let rest = positions.map(it => plus(it, times(mean, -1)))
  const [xs, ys] = EXTENT.map(() => {
    const axis = principalAxis(rest)
    const values = rest.map(it => dot(it, axis))
    rest = rest.map((it, index) => plus(it, times(axis, -values[index])))
    const middle = (Math.min(...values) + Math.max(...values)) / 2
    return values.map(it => it - middle)
  })
  return xs.map((x, index) => [x, ys[index]])
}

/** Uses power iteration. Its fixed start keeps the map from flipping between refreshes. */
function principalAxis(vectors) {
  let axis = vectors[0].map((_, index) => 1 / (index + 1))
  for (let round = 0; round < POWER_ITERATIONS; round++) {
    const next = vectors.map(it => times(it, dot(it, axis))).reduce(plus)
    axis = times(next, 1 / (Math.hypot(...next) || 1))
  }
  return axis
}

/** Moves each point to the nearest spot at which it covers no earlier one. */
function spread(points, hasNames) {
  const [width, height] = hasNames ? [70, 40] : [GRID, GRID]
  const [columns, rows] = EXTENT.map(half => {
    return Array.from({ length: 2 * half / GRID + 1 }, (_, index) => index * GRID - half)
  })
  let free = columns.flatMap(x => rows.map(y => [x, y]))
  return points.map(point => {
    const distance = spot => (spot[0] - point[0]) ** 2 + (spot[1] - point[1]) ** 2
    const [x, y] = free.reduce((best, it) => distance(it) < distance(best) ? it : best)
    free = free.filter(it => Math.abs(it[0] - x) >= width || Math.abs(it[1] - y) >= height)
    return [x, y]
  })
}

function scaleBar(secondsPerUnit) {
  const seconds = 10 ** Math.floor(Math.log10(EXTENT[0] * secondsPerUnit))
  const length = seconds / secondsPerUnit
  const y = EXTENT[1] + 40
  return [
    createSvg('path', { class: 'bar', d: `M${-length / 2} ${y - 5}v5h${length}v-5` }),
    createSvg('text', { y: y + 20 }, milliseconds(seconds * 1e6)),
  ]
}

const plus = (a, b) => a.map((it, index) => it + b[index])
const times = (vector, factor) => vector.map(it => it * factor)
const dot = (a, b) => a.reduce((sum, it, index) => sum + it * b[index], 0)
