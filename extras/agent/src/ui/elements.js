// DOM and formatting helpers.
//
// Names, tags and reasons come from other members and are untrusted. They are only ever inserted as
// text, or percent-encoded into a URL fragment.

/** Longer tables are truncated, because a browser would take seconds to render them. */
const MAX_ROWS = 500

export const STATUS_COLORS = { alive: 'good', suspect: 'warning', dead: 'bad', left: 'muted' }

export const statusOf = member => member.flapping ? `${member.status}, flapping` : member.status
export const colorOf = member => member?.flapping ? 'warning' : STATUS_COLORS[member?.status]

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
  return text.replace(/[\p{C}\p{Zl}\p{Zp}]/gu, it => `\\u{${it.codePointAt(0).toString(16)}}`)
}

export function setText(id, text) {
  byId(id).textContent = escapeInvisible(text)
}

/** Replaces the children of an element that have changed. The focused link keeps the focus. */
export function updateChildren(id, ...content) {
  const parent = byId(id)
  const active = document.activeElement
  const focused = parent.contains(active) && active.getAttribute('href')
  content.forEach((child, index) => {
    const previous = parent.childNodes[index]
    if (!previous) {
      parent.append(child)
    } else if (!previous.isEqualNode(child)) {
      previous.replaceWith(child)
    }
  })
  while (parent.childNodes.length > content.length) {
    parent.lastChild.remove()
  }
  if (focused && !parent.contains(document.activeElement)) {
    const links = [...parent.querySelectorAll('a')]
    links.find(it => it.getAttribute('href') === focused)?.focus({ preventScroll: true })
  }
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

export function age(unixMs) {
  if (!unixMs) {
    return ''
  }
  const seconds = Math.max(0, Date.now() - unixMs) / 1000
  const units = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']]
  const [length, unit] = units.find(([length]) => seconds >= length) ?? [1, 's']
  return `${Math.floor(seconds / length)} ${unit}`
}

export function timeOf(unixMs) {
  return new Date(unixMs).toLocaleTimeString()
}

export function milliseconds(us) {
  if (!us) {
    return ''
  }
  const digits = us < 1000 ? 2 : us < 10000 ? 1 : 0
  return `${(us / 1000).toFixed(digits)} ms`
}
