// The latency map, which projects network coordinates onto the plane in which they differ most
// (principal component analysis). Members that would overlap move to a free spot, if one is near.

import { byId, createSvg, milliseconds, setText, updateChildren } from './elements.js'
import { labelDots } from './labels.js'
import { createDots, limitDots, setExtent, symbol } from './map.js'

/** The list of the members without coordinates names at most this many. */
const MAX_LISTED = 16
const HEIGHT = 440
/** The room around the area for members, horizontally and vertically, in pixels. */
const MARGINS = [20, 50]
const MAX_HALF_WIDTH = 400
/** The distance between the spots at which a member can be drawn. */
const GRID = 10
/** How far a member can move, as a share of the map's width. More would make zones merge. */
const MAX_SHIFT = .05
const POWER_ITERATIONS = 30

/** Draws the map, or hides it if `entries`, the response of `v1/coordinates`, is `null`. */
export function drawLatencyMap(cluster, entries, current) {
  byId('latency-section').hidden = !entries
  const coordinates = new Map(entries?.map(it => [it.name, it.coordinate]))
  const all = createDots(cluster, current)
  setText('latency-missing', describeMissing(all.filter(it => !coordinates.get(it.member.name))))
  const dots = limitDots(all.filter(it => coordinates.get(it.member.name)))
  const width = byId('latency').clientWidth
  if (dots.length === 0 || width <= 2 * (MARGINS[0] + GRID)) {
    updateChildren('latency')
    updateChildren('latency-unlabeled')
    return
  }
  const extent = setExtent('latency', width, HEIGHT)
  const area = extent.map((it, axis) => Math.min(MAX_HALF_WIDTH, it - MARGINS[axis]))
  const points = project(dots.map(it => coordinates.get(it.member.name).position))
  const reach = points.flatMap(point => point.map((it, axis) => Math.abs(it) / area[axis]))
  const secondsPerUnit = Math.max(1e-7, ...reach) * 1.2
  dots.forEach((dot, index) => {
    [dot.x, dot.y] = times(points[index], 1 / secondsPerUnit)
    dot.size = dot.isImportant ? 6 : 5
  })
  // Important members get the first choice of spots, and are drawn on top.
  dots.sort((a, b) => b.isImportant - a.isImportant)
  spread(dots, area)
  const bar = { x: 0, y: extent[1] - 18, width: area[0] + GRID, height: 36 }
  const { lines, texts } = labelDots('latency', dots, extent, [bar])
  const scale = scaleBar(secondsPerUnit, area[0], bar.y - 6)
  updateChildren('latency', lines, ...dots.toReversed().map(symbol), ...scale, texts)
}

function describeMissing(dots) {
  const listed = dots.length > MAX_LISTED ? dots.filter(it => it.isImportant) : dots
  const named = listed.slice(0, MAX_LISTED)
  const names = named.map(it => it.member.name)
  if (named.length < dots.length) {
    names.push(`${dots.length - named.length} ${named.length > 0 ? 'more' : 'members'}`)
  }
  return names.length > 0 ? `Without coordinates: ${names.join(', ')}.` : ''
}

/** Returns the first two principal components of each position, centered on the map. */
function project(positions) {
  const mean = times(positions.reduce(plus), 1 / positions.length)
  let rest = positions.map(it => plus(it, times(mean, -1)))
  const [xs, ys] = [0, 1].map(() => {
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

/** Moves each dot to the nearest free spot within `area`, unless that is too far away. */
function spread(dots, area) {
  const [columns, rows] = area.map(half => {
    const steps = Math.floor(half / GRID)
    return Array.from({ length: 2 * steps + 1 }, (_, index) => (index - steps) * GRID)
  })
  const free = new Set(columns.flatMap(x => rows.map(y => [x, y])))
  const maxShift = MAX_SHIFT * 2 * area[0]
  for (const dot of dots) {
    const distance = ([x, y]) => Math.hypot(x - dot.x, y - dot.y)
    const near = [...free].filter(it => distance(it) <= maxShift)
    const [spot] = near.sort((a, b) => distance(a) - distance(b))
    if (spot) {
      free.delete(spot)
      Object.assign(dot, { x: spot[0], y: spot[1] })
    }
  }
}

function scaleBar(secondsPerUnit, maxLength, y) {
  const seconds = 10 ** Math.floor(Math.log10(maxLength * secondsPerUnit))
  const length = seconds / secondsPerUnit
  return [
    createSvg('path', { class: 'bar', d: `M${-length / 2} ${y - 5}v5h${length}v-5` }),
    createSvg('text', { y: y + 16 }, milliseconds(seconds * 1e6)),
  ]
}

const plus = (a, b) => a.map((it, index) => it + b[index])
const times = (vector, factor) => vector.map(it => it * factor)
const dot = (a, b) => a.reduce((sum, it, index) => sum + it * b[index], 0)
