// The names on a map, which cover neither each other nor a dot. All lengths are CSS pixels.

import { createElement, createSvg, escapeInvisible, link, updateChildren } from './elements.js'

/** Must agree with `svg text` in style.css. */
const FONT = '12px system-ui, sans-serif'
const HEIGHT = 17
const PADDING = 3
/** A longer name loses its middle, because names mostly differ at either end. */
const MAX_NAME_CHARS = 32
const TAIL_CHARS = 10
/** With more members than this, the names of healthy ones would only hide the map. */
const MAX_FULLY_NAMED = 60
/** The horizontal distance between the places that are tried for a distant label. */
const STEP = 12

const ruler = new OffscreenCanvas(1, 1).getContext('2d')
ruler.font = FONT

/**
 * Returns the `lines` and `texts` that label `dots`, each of which has `member`, `x`, `y`, `size`,
 * `color` and `isImportant`. The map reaches `extent` from its center, and labels avoid the boxes
 * in `reserved`.
 *
 * An ordinary dot gets a label only if there is room next to it. An important one gets the nearest
 * free place, and a line to it. If the map is full, it is named in the element `${id}-unlabeled`.
 */
export function labelDots(id, dots, extent, reserved) {
  const important = dots.filter(it => it.isImportant)
  const ordinary = dots.filter(it => !it.isImportant)
  const taken = [...reserved, ...dots.map(boxOfDot)]
  const fits = box => isInside(box, extent) && !taken.some(it => overlap(it, box))
  const [lines, texts, unlabeled] = [[], [], []]
  // Once a label has not fit anywhere, searching the map for one as wide would be in vain.
  let hopelessWidth = Infinity
  for (const dot of dots.length > MAX_FULLY_NAMED ? important : [...important, ...ordinary]) {
    const name = shorten(dot.member.name)
    const width = widthOf(name)
    let box = placesNextTo(dot, width).find(fits)
    if (!box && dot.isImportant && width < hopelessWidth) {
      box = placesByDistance(dot, width, extent).find(fits)
      hopelessWidth = box ? hopelessWidth : width
    }
    if (!box) {
      unlabeled.push(...(dot.isImportant ? [dot] : []))
      continue
    }
    taken.push(box)
    const color = dot.isImportant ? dot.color : ''
    const corner = { x: box.x - width / 2, y: box.y - HEIGHT / 2 }
    texts.push(createSvg('rect', { class: 'backdrop', ...corner, width, height: HEIGHT, rx: 3 }))
    texts.push(createSvg('text', { class: `name ${color}`, x: box.x, y: box.y + 4 }, name))
    const [x2, y2] = nearestPoint(box, dot)
    lines.push(createSvg('line', { class: `leader ${color}`, x1: dot.x, y1: dot.y, x2, y2 }))
  }
  const links = unlabeled.map(({ member, color }) => {
    return createElement('span', { class: color }, link('member', member.name), ' ')
  })
  const intro = links.length > 0 ? [createElement('span', {}, 'No room on the map for:')] : []
  updateChildren(`${id}-unlabeled`, ...intro, ...links)
  return { lines: createSvg('g', {}, lines), texts: createSvg('g', {}, texts) }
}

/** Returns the box of a text whose baseline is centered on `x` and `y`. */
export function boxOfText(text, x, y) {
  return { x, y: y - 4, width: widthOf(text), height: HEIGHT }
}

export function overlap(a, b) {
  return Math.abs(a.x - b.x) < (a.width + b.width) / 2 &&
    Math.abs(a.y - b.y) < (a.height + b.height) / 2
}

export function boxOfDot({ x, y, size }) {
  return { x, y, width: 2 * size, height: 2 * size }
}

function shorten(name) {
  const characters = [...escapeInvisible(name)]
  if (characters.length > MAX_NAME_CHARS) {
    const excess = characters.length - MAX_NAME_CHARS + 1
    characters.splice(MAX_NAME_CHARS - TAIL_CHARS - 1, excess, '…')
  }
  return characters.join('')
}

function widthOf(text) {
  return ruler.measureText(text).width + 2 * PADDING
}

/** Returns the boxes around a dot. Those on the side away from the center come first. */
function placesNextTo({ x, y, size }, width) {
  const dx = (Math.sign(x) || 1) * (size + 1 + width / 2)
  const dy = (Math.sign(y) || 1) * (size + 1 + HEIGHT / 2)
  const shift = dx - Math.sign(dx) * 2 * size
  const offsets = [[0, dy], [dx, 0], [0, -dy], [-dx, 0], [shift, dy], [-shift, dy], [shift, -dy],
    [-shift, -dy]]
  return offsets.map(([right, down]) => ({ x: x + right, y: y + down, width, height: HEIGHT }))
}

function placesByDistance(dot, width, [right, bottom]) {
  const places = []
  for (let y = -bottom + HEIGHT / 2; y < bottom; y += HEIGHT) {
    for (let x = -right + width / 2; x <= right - width / 2; x += STEP) {
      const box = { x, y, width, height: HEIGHT }
      const [nearX, nearY] = nearestPoint(box, dot)
      places.push({ ...box, distance: Math.hypot(nearX - dot.x, nearY - dot.y) })
    }
  }
  return places.sort((a, b) => a.distance - b.distance)
}

function nearestPoint(box, { x, y }) {
  const clamp = (value, center, length) => {
    return Math.min(center + length / 2, Math.max(center - length / 2, value))
  }
  return [clamp(x, box.x, box.width), clamp(y, box.y, box.height)]
}

function isInside({ x, y, width, height }, [right, bottom]) {
  return Math.abs(x) + width / 2 <= right && Math.abs(y) + height / 2 <= bottom
}
