// The list of the agent's events.

import { TOKEN_ADVICE, getRestricted } from './agent.js'
import { byId, createElement, setText, timeOf } from './elements.js'

const MAX_EVENTS = 200
/** The fields that are shown without their names, in this order. */
const MAIN_FIELDS = ['name', 'handler', 'payload', 'reason', 'text']
/** The fields that are shown elsewhere, or that only programs need. */
const OMITTED_FIELDS = [
  'event', 'sequence', 't_ms', 'unix_ms', 'id', 'epoch', 'generation', 'incarnation', 'level',
  'pause_tolerance_ms', 'ltime', 'order',
]

/** The keys of the events in the last response. */
let known = new Set()
/** The day on which the times were last formatted. */
let formattedOn = ''

/** Adds the new events. Those that are shown stay, even if the agent fails or restarts. */
export async function reloadEvents() {
  addDatesAfterMidnight()
  let events
  try {
    events = (await getRestricted('v1/recent-events')).body
  } catch (error) {
    const advice = `To see events, ${TOKEN_ADVICE}`
    showNote(error.cause === 403 ? advice : 'Newer events cannot be loaded at the moment.')
    return
  }
  // The sequence starts again with each run of the agent.
  const keyOf = event => `${event.unix_ms} ${event.sequence}`
  const list = byId('events')
  list.prepend(...events.filter(it => !known.has(keyOf(it))).map(createItem).reverse())
  known = new Set(events.map(keyOf))
  showNote('')
  while (list.childElementCount > MAX_EVENTS) {
    list.lastChild.remove()
  }
}

function addDatesAfterMidnight() {
  const today = new Date().toDateString()
  if (formattedOn !== today) {
    formattedOn = today
    for (const time of byId('events').querySelectorAll('time')) {
      time.textContent = timeOf(Date.parse(time.dateTime))
    }
  }
}

function showNote(text) {
  const note = byId('events-note') ?? createElement('li', { id: 'events-note', class: 'muted' })
  if (!text) {
    note.remove()
    return
  }
  if (!note.isConnected) {
    byId('events').prepend(note)
  }
  setText('events-note', text)
}

/** Shows all fields but the omitted ones, so that a new kind of event has its details too. */
function createItem(event) {
  const main = MAIN_FIELDS.map(key => event[key]).filter(Boolean)
  const others = Object.entries(event)
    .filter(([key]) => !MAIN_FIELDS.includes(key) && !OMITTED_FIELDS.includes(key))
    .filter(([, value]) => value !== null && value !== false && value.length !== 0)
    .map(describeField)
  const words = [event.event.replaceAll('_', ' '), ...main]
  if (others.length > 0) {
    words.push(`(${others.join(', ')})`)
  }
  const datetime = new Date(event.unix_ms).toISOString()
  const time = createElement('time', { datetime }, timeOf(event.unix_ms))
  return createElement('li', {}, time, words.join(' '))
}

function describeField([key, value]) {
  if (key === 'ms') {
    return `for ${value} ms`
  }
  const name = key.replaceAll('_', ' ')
  return value === true ? name : `${name} ${[value].flat().join(' ')}`
}
