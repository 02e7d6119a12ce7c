// The cluster in a browser. The page asks its agent every two seconds, and after each event.
//
// The part of the address behind # says what is shown: `#/service/web`, `#/member/db-1` or
// `#/search/zone=a`. So an address can be shared. Browsers do not send that part to the agent.

import {
  STATUS_COLOURS, address, age, at, colourOf, drawTable, link, make, milliseconds, replace,
  statusOf, timeOf, visible,
  write,
} from './elements.js'
import { drawMap } from './map.js'
import { grouped, isFailing, reasonsOf } from './services.js'

const REFRESH_MS = 2000
const PROBLEMS_MAX = 6
const EVENTS_MAX = 200
const DETAIL_LEN_MAX = 200

const STATUS_ORDER = ['dead', 'suspect', 'alive', 'left']

let members = []
let services = []
let values = []
/** `null` if the agent runs without --views. */
let consistentView = null
/** Why the page has no new data. */
let failure = ''
let view = { kind: 'all', name: '' }

function tagsOf(member) {
  return Object.entries(member.tags ?? {}).map(tag => tag.join('=')).join(' ')
}

// What is selected

/** Whether a text has all words that the reader looks for. */
function hasWords(text, words) {
  const lower = text.toLowerCase()
  return words.every(word => lower.includes(word))
}

function wordsOf(text) {
  return text.toLowerCase().split(/\s+/).filter(Boolean)
}

function selectedInstances() {
  if (view.kind === 'service') {
    return services.filter(it => it.service === view.name)
  }
  if (view.kind === 'member') {
    return services.filter(it => it.member === view.name)
  }
  const words = wordsOf(view.name)
  const tags = new Map(members.map(it => [it.name, tagsOf(it)]))
  return services.filter(it => {
    const state = isFailing(it) ? `failing ${it.failing}` : 'works'
    const own = [it.service, it.id, it.address, labelsOf(it), state]
    const texts = [...own, it.member, tags.get(it.member)]
    return hasWords(texts.join(' '), words)
  })
}

function selectedMembers() {
  const words = view.kind === 'search' ? wordsOf(view.name) : []
  const selected = members.filter(it => {
    return hasWords([it.name, statusOf(it), it.address, tagsOf(it)].join(' '), words)
  })
  const place = member => STATUS_ORDER.indexOf(member.status)
  return selected.sort((one, other) => place(one) - place(other))
}

function selectedValues() {
  const words = view.kind === 'search' ? wordsOf(view.name) : []
  return values.filter(it => hasWords([it.key, shortened(it), it.writer].join(' '), words))
}

// The parts of the page

function draw() {
  drawProblems()
  const [own] = members
  if (!own) {
    return
  }
  const alive = members.filter(it => it.status === 'alive').length
  const count = `${alive} of ${members.length} members alive`
  document.title = [view.name, own.name, count].filter(Boolean).join(' - ')
  write('title', own.name)
  write('count', count)
  drawDetail()
  drawServices()
  drawMap(members, services, view.kind === 'member' ? view.name : '')
  drawMembers()
  drawLeaders()
  drawValues()
}

function drawProblems() {
  const lines = problems()
  if (lines.length > PROBLEMS_MAX) {
    const rest = lines.splice(PROBLEMS_MAX - 1)
    lines.push(['bad', `and ${rest.length} more: see below`])
  }
  if (lines.length === 0 && members.length > 0) {
    lines.push(['good', 'All members and services work.'])
  }
  const items = lines.map(([colour, ...content]) => make('li', { class: colour }, ...content))
  replace('problems', ...items)
}

/** A line for each failing service and each dead member, the worst first. */
function problems() {
  const lines = failure ? [['bad', failure]] : []
  if (consistentView && !consistentView.quorum) {
    const missing = consistentView.number === null ? 'view' : 'quorum'
    lines.push(['bad', `This agent has no ${missing}, so it cannot lead: see \`swim views\``])
  }
  if (consistentView?.disk_problem) {
    lines.push(['bad', consistentView.disk_problem])
  }
  for (const { name, all, failing } of grouped(services)) {
    const [first] = failing
    if (!first) {
      break
    }
    let words = [` does not work at ${failing.length} of ${all.length} members: `]
    if (failing.length === 1) {
      words = [' at ', link('member', first.member), ' does not work: ']
    } else if (failing.length === all.length) {
      words = [` does not work at any of its ${all.length} members: `]
    }
    lines.push(['bad', link('service', name), ...words, reasonsOf(failing)])
  }
  for (const [status, words] of [['dead', 'dead'], ['suspect', 'suspected']]) {
    const gone = members.filter(it => it.status === status)
    const colour = STATUS_COLOURS[status]
    if (gone.length > 3) {
      lines.push([colour, link('search', status, `${gone.length} members`), ` are ${words}`])
      continue
    }
    for (const { name, since_unix_ms } of gone) {
      lines.push([colour, link('member', name), ` has been ${words} for ${age(since_unix_ms)}`])
    }
  }
  const unstable = members.filter(it => it.unstable)
  if (unstable.length > 3) {
    lines.push(['doubt', link('search', 'unstable', `${unstable.length} members`), ' are unstable'])
  } else {
    lines.push(...unstable.map(({ name }) => ['doubt', link('member', name), ' is unstable']))
  }
  return lines
}

/** The instances of a service or of a member, or all that the reader has searched for. */
function drawDetail() {
  const isSearch = view.kind === 'search'
  at('detail').hidden = view.kind === 'all'
  for (const section of document.querySelectorAll('.overview')) {
    section.hidden = isSearch
  }
  if (view.kind === 'all') {
    return
  }
  const instances = selectedInstances()
  const failing = instances.filter(isFailing)
  const works = instances.filter(it => !isFailing(it))
  const facts = view.kind === 'member' ? factsOf(members.find(it => it.name === view.name)) : []
  if (instances.length > 0) {
    const word = instances.length === 1 ? 'instance' : 'instances'
    facts.push(`${instances.length} ${word}, ${failing.length || 'none'} failing`)
  } else if (view.kind === 'service') {
    facts.push('No living member offers this service.')
  }
  write('detail-title', isSearch ? 'Services' : view.name)
  write('facts', facts.join(', '))
  at('facts').className = failing.length > 0 ? 'bad' : 'quiet'
  const place = it => [link('member', it.member), ' ', make('small', {}, it.address)]
  const columns = [
    ['state', it => it.failing ?? warningOf(it) ?? 'works', it => it && (isFailing(it) ? 'bad' : 'good')],
    ['since', it => age(it.since_unix_ms), () => 'brief'],
    view.kind === 'member' ? ['address', it => it.address] : ['member', place],
    ['tags', labelsOf, () => 'wide quiet'],
  ]
  if (view.kind !== 'service') {
    columns.unshift(['service', it => link('service', it.service)])
  }
  drawTable('instances', columns, [...failing, ...works])
}

function labelsOf(instance) {
  const meta = Object.entries(instance.meta ?? {}).map(([key, value]) => `${key}=${value}`)
  return [...instance.tags, ...meta].join(' ')
}

function warningOf(instance) {
  const check = instance.checks?.find(it => it.status === 'warning')
  return check && `works, with a warning: ${check.output}`
}

function factsOf(member) {
  if (!member) {
    return ['not a member any more']
  }
  const since = `${member.status} for ${age(member.since_unix_ms)}`
  return [since, member.address, tagsOf(member)].filter(Boolean)
}

function drawServices() {
  const items = grouped(services).map(({ name, all, failing }) => {
    let state = make('span', { class: 'good' }, `${all.length}`)
    if (failing.length > 0) {
      const works = all.length - failing.length
      state = make('span', { class: 'bad' }, `${works} of ${all.length} work`)
    }
    return make('li', {}, link('service', name), state)
  })
  if (items.length === 0) {
    items.push(make('li', { class: 'quiet' }, 'None yet: swim service add web:8080'))
  }
  replace('services', ...items)
}

function drawMembers() {
  drawTable('members', [
    ['name', it => link('member', it.name)],
    ['status', statusOf, it => `brief ${colourOf(it)}`],
    ['since', it => age(it.since_unix_ms), () => 'brief'],
    ['round trip', it => milliseconds(it.round_trip_us), () => 'wide brief'],
    ['address', it => it.address ?? '?', () => 'wide brief'],
    ['tags', tagsOf, () => 'wide quiet'],
  ], selectedMembers())
}

function drawLeaders() {
  at('views-section').hidden = !consistentView?.number
  if (!consistentView?.number) {
    return
  }
  const { number, quorum, voters, roles } = consistentView
  const names = voters.map(it => it.name).join(', ')
  write('view-facts', `in view ${number}, ${quorum ? 'with' : 'without'} a quorum of ${names}`)
  drawTable('roles', [
    ['role', it => it.name],
    ['leader', it => link('member', it.leader)],
    ['candidates', it => it.candidates.join(', '), () => 'wide quiet'],
  ], roles)
}

function drawValues() {
  at('values-section').hidden = values.length === 0
  drawTable('values', [
    ['key', it => it.key],
    ['value', shortened],
    ['since', it => age(it.unix_ms), () => 'brief'],
    ['set by', it => link('member', it.writer), () => 'wide'],
  ], selectedValues())
}

/** A value can have a megabyte, and any bytes. Only one that is no text has `len`. */
function shortened({ value, len }) {
  if (len !== undefined) {
    return `${len} bytes`
  }
  return value.length > DETAIL_LEN_MAX ? `${value.slice(0, DETAIL_LEN_MAX)}...` : value
}

/** What the agent has recorded about a member. */
async function drawWhy() {
  const { kind, name } = view
  if (kind !== 'member') {
    at('why').textContent = ''
    return
  }
  let text
  try {
    const why = await getJson(`v1/why/${encodeURIComponent(name)}`)
    const history = why.history.map(it => `${timeOf(it.unix_ms)}  ${it.text}`)
    text = [why.explanation, why.advice, ...history].join('\n')
  } catch (error) {
    text = error.message
  }
  // The reader may have gone on meanwhile.
  if (view.kind === kind && view.name === name) {
    at('why').textContent = text.split('\n').map(visible).join('\n')
  }
}

// What the reader does

/** Takes over the address. `swim page` prints it with the token behind #. */
function readAddress() {
  const text = location.hash.slice(1)
  if (text && !text.startsWith('/')) {
    sessionStorage.token = decoded(text)
    history.replaceState(null, '', location.pathname)
  }
  const found = /^#\/(service|member|search)\/(.+)$/.exec(location.hash)
  view = found ? { kind: found[1], name: decoded(found[2]) } : { kind: 'all', name: '' }
  if (view.kind !== 'search') {
    at('search').value = ''
  } else if (document.activeElement !== at('search')) {
    at('search').value = view.name
  }
  at('why').textContent = ''
  draw()
  drawWhy()
}

/** An address that was cut in the middle of a character has its text as it is. */
function decoded(text) {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}

addEventListener('hashchange', () => {
  readAddress()
  if (view.kind === 'service' || view.kind === 'member') {
    at('detail-title').focus()
    scrollTo(0, 0)
  }
})

at('search').addEventListener('input', () => {
  const text = at('search').value
  // The button "back" leads to what was there before the search, and not to each letter.
  const next = text.trim() ? address('search', text) : '#/'
  if (view.kind === 'search') {
    history.replaceState(null, '', next)
  } else {
    history.pushState(null, '', next)
  }
  readAddress()
})

addEventListener('keydown', event => {
  if (event.key === '/' && event.target.tagName !== 'INPUT') {
    event.preventDefault()
    at('search').focus()
  }
})

at('login').addEventListener('submit', event => {
  event.preventDefault()
  sessionStorage.token = at('token').value.trim()
  at('token').value = ''
  refresh()
})

// The agent

async function get(path) {
  const token = sessionStorage.token
  const answer = await fetch(path, { headers: token ? { Authorization: `Bearer ${token}` } : {} })
  at('login').hidden = answer.status !== 401
  if (answer.status === 401) {
    throw new Error('This agent needs a token. `swim page` prints an address with it.')
  }
  if (!answer.ok) {
    throw new Error((await answer.json()).error)
  }
  return answer
}

async function getJson(path) {
  return (await get(path)).json()
}

let refreshing = null

/** Many events at once need one answer. */
function refresh() {
  refreshing ??= load().finally(() => refreshing = null)
  return refreshing
}

async function load() {
  // An agent that has just started has members before it has their services.
  const requests = ['v1/members', 'v1/services', 'v1/views', 'v1/values'].map(getJson)
  const answers = await Promise.allSettled(requests)
  // An agent without a token shows no values here. That is no failure.
  values = answers.pop().value ?? values
  members = answers[0].value ?? members
  services = answers[1].value ?? services
  consistentView = answers[2].status === 'fulfilled' ? answers[2].value : consistentView
  const error = answers.find(it => it.status === 'rejected')?.reason
  failure = error?.message ?? ''
  if (error instanceof TypeError) {
    // A browser says "Failed to fetch" or the like.
    failure = 'The agent does not answer. This is what it knew before.'
  }
  // A link that is replaced while it is clicked leads nowhere.
  if (!document.querySelector('a:active')) {
    draw()
    drawWhy()
  }
}

/** Shows events until the agent ends. An EventSource cannot send a token. */
async function follow() {
  const answer = await get('v1/events')
  const lines = answer.body.pipeThrough(new TextDecoderStream()).getReader()
  at('events').replaceChildren()
  let rest = ''
  for (;;) {
    refresh()
    const { value, done } = await lines.read()
    if (done) {
      throw new Error('The agent has ended.')
    }
    const parts = (rest + value).split('\n\n')
    rest = parts.pop()
    for (const part of parts) {
      if (part.startsWith('data:')) {
        addEvent(JSON.parse(part.slice(5)))
      }
    }
  }
}

function addEvent({ unix_ms, event, name, payload, from, reason, text }) {
  const time = make('time', {}, timeOf(unix_ms ?? Date.now()))
  // A payload can have megabytes.
  const details = [name, payload, reason, text, from && `from ${from}`].filter(Boolean)
  const words = [event.replaceAll('_', ' '), ...details.map(it => it.slice(0, DETAIL_LEN_MAX))]
  at('events').prepend(make('li', {}, time, words.join(' ')))
  while (at('events').childElementCount > EVENTS_MAX) {
    at('events').lastChild.remove()
  }
}

function wait(ms) {
  return new Promise(resolve => setTimeout(resolve, ms))
}

async function refreshAlways() {
  for (;;) {
    await refresh()
    await wait(REFRESH_MS)
  }
}

async function followAlways() {
  for (;;) {
    try {
      await follow()
    } catch (error) {
      at('events').replaceChildren(make('li', { class: 'quiet' }, error.message))
    }
    await wait(REFRESH_MS)
  }
}

readAddress()
refreshAlways()
followAlways()
