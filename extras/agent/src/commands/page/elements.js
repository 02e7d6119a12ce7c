// Elements of the page, and words in them.
//
// Members choose their names, tags and reasons. Here they only ever become text, and parts of links
// behind `#/`.

/** Longer lists are cut: a browser needs seconds for them, and a reader more. */
const ROWS_MAX = 500

export const STATUS_COLOURS = { alive: 'good', suspect: 'doubt', dead: 'bad', left: 'quiet' }

export const statusOf = member => member.unstable ? `${member.status}, unstable` : member.status
export const colourOf = member => member?.unstable ? 'doubt' : STATUS_COLOURS[member?.status]

export function at(id) {
  return document.getElementById(id)
}

export function make(name, attributes = {}, ...content) {
  return fill(document.createElement(name), attributes, content)
}

export function shape(name, attributes = {}, ...content) {
  return fill(document.createElementNS('http://www.w3.org/2000/svg', name), attributes, content)
}

function fill(element, attributes, content) {
  for (const [key, value] of Object.entries(attributes)) {
    element.setAttribute(key, value)
  }
  element.append(...content.flat().map(it => typeof it === 'string' ? visible(it) : it))
  return element
}

/** Characters that turn or hide text could make a name look like another one. */
export function visible(text) {
  return text.replace(/[\p{C}\p{Zl}\p{Zp}]/gu, it => `\\u{${it.codePointAt(0).toString(16)}}`)
}

export function write(id, text) {
  at(id).textContent = visible(text)
}

/** Replaces what has changed in an element. The keyboard stays at the same link. */
export function replace(id, ...content) {
  const parent = at(id)
  const active = document.activeElement
  const focused = parent.contains(active) && active.getAttribute('href')
  content.forEach((child, place) => {
    const former = parent.childNodes[place]
    if (!former) {
      parent.append(child)
    } else if (!former.isEqualNode(child)) {
      former.replaceWith(child)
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

export function address(kind, name) {
  return `#/${kind}/${encodeURIComponent(name)}`
}

export function link(kind, name, text = name) {
  return make('a', { href: address(kind, name) }, text)
}

/**
 * Shows a table of `entries`. A column is its title, a function for the content of a cell, and
 * maybe one for its classes.
 */
export function drawTable(id, columns, entries) {
  if (entries.length === 0) {
    replace(id, make('tr', {}, make('td', { class: 'quiet' }, 'none')))
    return
  }
  const head = columns.map(([title, , style]) => make('th', { class: style?.() ?? '' }, title))
  const rows = entries.slice(0, ROWS_MAX).map(entry => {
    const cells = columns.map(([, content, style]) => {
      return make('td', { class: style?.(entry) ?? '' }, content(entry))
    })
    return make('tr', {}, ...cells)
  })
  if (entries.length > ROWS_MAX) {
    const words = `and ${entries.length - ROWS_MAX} more: search for fewer`
    rows.push(make('tr', {}, make('td', { class: 'quiet' }, words)))
  }
  replace(id, make('tr', {}, ...head), ...rows)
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
