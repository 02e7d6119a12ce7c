// DOM and formatting helpers.
//
// Names, tags and reasons come from other members and are untrusted. They are only ever inserted as
// text, or percent-encoded into a URL fragment.

/** Longer tables are truncated, because a browser would take seconds to render them. */
const MAX_ROWS = 500

/** The invisible characters that are part of correct spelling. */
const SPELLING = [
  // Joiners in the scripts from Arabic to Sinhala, and in those of Myanmar, Khmer and Mongolian.
  /(?<=[\u0600-\u0dff\u1000-\u109f\u1780-\u18af])[\u200c\u200d]/u,
  /(?<=\p{Extended_Pictographic}|\p{Emoji_Modifier}|\ufe0f)\u200d(?=\p{Extended_Pictographic})/u,
  // The flags of regions, such as Scotland.
  /\u{1f3f4}[\u{e0061}-\u{e007a}]{5}\u{e007f}/u,
].map(it => it.source).join('|')
const INVISIBLE = new RegExp(`(${SPELLING})|[\\p{C}\\p{Zl}\\p{Zp}]`, 'gu')

export const STATUS_COLORS = { alive: 'good', suspect: 'warning', dead: 'bad', left: 'muted' }

export const statusOf = member => member.flapping ? `${member.status}, flapping` : member.status
export const colorOf = member => member?.flapping ? 'warning' : STATUS_COLORS[member?.status]
export const tagsOf = member => Object.entries(member.tags ?? {}).map(tag => tag.join('='))

/** Compares the names of members or services as the agent does: without the case of ASCII. */
export function isSameName(one, other) {
  const fold = name => name.replace(/[A-Z]/g, it => it.toLowerCase())
  return fold(one) === fold(other)
}

export function byId(id) {
  return document.getElementById(id)
}

export function createElement(name, attributes = {}, ...content) {
  return fill(document.createElement(name), attributes, content)
}

export function createSvg(name, attributes = {}, ...content) {
  const element = document.createElementNS('http://www.w3.org/2000/svg', name)
  return fill(element, attributes, content)
}

function fill(element, attributes, content) {
  for (const [key, value] of Object.entries(attributes)) {
    element.setAttribute(key, value)
  }
  element.append(...content.flat().map(it => typeof it === 'string' ? escapeInvisible(it) : it))
  return element
}

/** Escapes bidirectional and invisible characters, with which one name could imitate another. */
export function escapeInvisible(text) {
  return text.replace(INVISIBLE, (found, spelling) => {
    return spelling ?? `\\u{${found.codePointAt(0).toString(16)}}`
  })
}

export function setText(id, text) {
  updateChildren(id, ...text ? [document.createTextNode(escapeInvisible(text))] : [])
}

/**
 * Changes the children of an element to equal `content`. What is unchanged stays in place, so that
 * it keeps the selection and the focus.
 */
export function updateChildren(id, ...content) {
  const parent = byId(id)
  const active = document.activeElement
  const focused = parent.contains(active) && active.getAttribute('href')
  patchChildren(parent, content)
  if (focused && !parent.contains(document.activeElement)) {
    const links = [...parent.querySelectorAll('a')]
    links.find(it => it.getAttribute('href') === focused)?.focus({ preventScroll: true })
  }
}

function patchChildren(parent, content) {
  const previous = [...parent.childNodes]
  content.forEach((child, index) => {
    if (index < previous.length) {
      patchNode(previous[index], child)
    } else {
      parent.append(child)
    }
  })
  previous.slice(content.length).forEach(it => it.remove())
}

function patchNode(node, next) {
  if (node.isEqualNode(next)) {
    return
  }
  // A link that the user is about to follow must not change its target.
  const targetOf = it => it.getAttribute?.('href')
  if (node.nodeName !== next.nodeName || targetOf(node) !== targetOf(next)) {
    node.replaceWith(next)
  } else if (node instanceof Text) {
    patchText(node, next.data)
  } else {
    const removed = node.getAttributeNames().filter(it => !next.hasAttribute(it))
    removed.forEach(name => node.removeAttribute(name))
    next.getAttributeNames().forEach(name => node.setAttribute(name, next.getAttribute(name)))
    patchChildren(node, [...next.childNodes])
  }
}

/** Replaces only the part between the common start and the common end, such as an age. */
function patchText(node, text) {
  const common = Math.min(node.length, text.length)
  let [start, end] = [0, 0]
  while (start < common && node.data[start] === text[start]) {
    start++
  }
  while (start + end < common && node.data.at(-1 - end) === text.at(-1 - end)) {
    end++
  }
  node.replaceData(start, node.length - start - end, text.slice(start, text.length - end))
}

export function fragmentFor(kind, name) {
  return `#/${kind}/${encodeURIComponent(name)}`
}

export function link(kind, name, text = name) {
  return createElement('a', { href: fragmentFor(kind, name) }, text)
}

/**
 * Draws a table of `entries`. Each column is an array: its title, a function that returns the
 * content of a cell, and optionally a function that returns its CSS classes.
 */
export function drawTable(id, columns, entries, emptyText = 'none') {
  if (entries.length === 0) {
    updateChildren(id, createElement('tr', {}, createElement('td', { class: 'muted' }, emptyText)))
    return
  }
  const head = columns.map(([title, , style]) => {
    return createElement('th', { class: style?.() ?? '' }, title)
  })
  const rows = entries.slice(0, MAX_ROWS).map(entry => {
    const cells = columns.map(([, content, style]) => {
      return createElement('td', { class: style?.(entry) ?? '' }, content(entry))
    })
    return createElement('tr', {}, ...cells)
  })
  if (entries.length > MAX_ROWS) {
    const hint = `and ${entries.length - MAX_ROWS} more: search to narrow the list`
    rows.push(createElement('tr', {}, createElement('td', { class: 'muted' }, hint)))
  }
  updateChildren(id, createElement('tr', {}, ...head), ...rows)
}

/** Formats the time between two readings of the agent's clock, if both are known. */
export function age(sinceUnixMs, nowUnixMs) {
  return sinceUnixMs && nowUnixMs ? duration(nowUnixMs - sinceUnixMs) : ''
}

export function duration(ms) {
  const seconds = Math.max(0, ms) / 1000
  const units = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']]
  const [length, unit] = units.find(([length]) => seconds >= length) ?? [1, 's']
  return `${Math.floor(seconds / length)} ${unit}`
}

/** Formats a time of day, with the date unless it is today. */
export function timeOf(unixMs) {
  const date = new Date(unixMs)
  const isToday = date.toDateString() === new Date().toDateString()
  return isToday ? date.toLocaleTimeString() : date.toLocaleString()
}

/** As in `swim members`, a tilde marks the estimate for a member that has not been measured. */
export function rttOf(member) {
  return (member.rtt_is_estimate ? '~' : '') + milliseconds(member.rtt_us)
}

export function milliseconds(us) {
  if (!us) {
    return ''
  }
  const digits = us < 1000 ? 2 : us < 10000 ? 1 : 0
  return `${(us / 1000).toFixed(digits)} ms`
}
