// The entry point of the web UI, which polls the agent and draws the page.
//
// The URL fragment selects the view: `#/service/web`, `#/member/db-1` or `#/search/zone=a`, so a
// URL can be shared. Browsers do not send the fragment to the agent.

import { cluster, get, isStale, reload } from './agent.js'
import { drawDetail, reloadWhy } from './detail.js'
import {
  age, byId, colorOf, createElement, drawTable, fragmentFor, link, rttOf, setText, statusOf, tagsOf,
  updateChildren,
} from './elements.js'
import { reloadEvents } from './events.js'
import { drawLatencyMap } from './latency.js'
import { drawMap } from './map.js'
import { drawHeader } from './problems.js'
import { searchMembers } from './search.js'
import { groupByService } from './services.js'
import { offerToken } from './token.js'

const REFRESH_MS = 1500

const STATUS_ORDER = ['dead', 'suspect', 'alive', 'left']

/** `null` if the agent runs without --coordinates. */
let coordinates = null
let view = { kind: 'all', name: '' }

// Rendering

function draw() {
  drawHeader(view.name)
  if (cluster.members.length === 0) {
    return
  }
  drawDetail(view)
  drawServices()
  drawMembers()
  drawLeaders()
  drawMaps()
}

function drawMaps() {
  // The maps take most of the time, and a search hides them.
  if (cluster.members.length > 0 && !document.hidden && view.kind !== 'search') {
    const current = view.kind === 'member' ? view.name : ''
    drawMap(cluster, current)
    drawLatencyMap(cluster, coordinates, current)
  }
}

function drawServices() {
  const items = groupByService(cluster.instances).map(({ name, all, healthy, share, isGone }) => {
    let state = createElement('span', { class: 'good' }, `${all.length}`)
    if (healthy.length < all.length) {
      const text = isGone ? 'no instances' : `${healthy.length} of ${all.length} healthy`
      state = createElement('span', { class: share > 0 ? 'bad' : 'warning' }, text)
    }
    return createElement('li', {}, link('service', name), state)
  })
  if (cluster.noServices || (cluster.notReady && items.length === 0)) {
    const reason = cluster.noServices || 'the agent is not ready'
    updateChildren('services', createElement('li', { class: 'muted' }, `Unknown: ${reason}`))
    return
  }
  if (items.length === 0) {
    const hint = 'No known services. Register one with: swim service add web:8080'
    items.push(createElement('li', { class: 'muted' }, hint))
  }
  updateChildren('services', ...items)
}

function drawMembers() {
  const members = searchMembers(cluster, view.kind === 'search' ? view.name : '')
  const rank = member => STATUS_ORDER.indexOf(member.status)
  drawTable('members', [
    ['name', it => link('member', it.name)],
    ['status', statusOf, it => `nowrap ${colorOf(it)}`],
    ['since', it => age(it.since_unix_ms, cluster.unixMs), () => 'nowrap'],
    ['RTT', rttOf, () => 'wide nowrap'],
    ['address', it => it.address ?? '?', () => 'wide nowrap'],
    ['tags', it => tagsOf(it).join(' '), () => 'tags wide muted'],
  ], members.sort((a, b) => rank(a) - rank(b)))
}

function drawLeaders() {
  const { consistentView } = cluster
  byId('views-section').hidden = !consistentView?.number
  if (!consistentView?.number) {
    return
  }
  const { number, quorum, voters, roles } = consistentView
  const names = voters.map(it => it.name).join(', ')
  setText('view-facts', `in view ${number}, ${quorum ? 'with' : 'without'} a quorum of ${names}`)
  drawTable('roles', [
    ['role', it => it.name],
    ['leader', it => link('member', it.leader)],
    ['candidates', it => it.candidates.join(', '), () => 'wide muted'],
  ], roles)
}

// Polling

/**
 * Returns a function that runs `task` if it is due, or with `{ now: true }` as soon as possible.
 * Runs never overlap, and a slow task does not delay the others.
 */
function poller(task) {
  let dueAt = 0
  let isRunning = false
  return async ({ now } = {}) => {
    dueAt = now ? 0 : dueAt
    if (isRunning || performance.now() < dueAt) {
      return
    }
    dueAt = performance.now() + REFRESH_MS
    isRunning = true
    await task().finally(() => isRunning = false)
  }
}

const pollCluster = poller(async () => {
  await reload()
  draw()
})

const pollEvents = poller(reloadEvents)

const pollWhy = poller(async () => {
  if (view.kind === 'member') {
    await reloadWhy(view.name)
    drawDetail(view)
  }
})

const pollCoordinates = poller(async () => {
  coordinates = await get('v1/coordinates').then(it => it.body, () => coordinates)
})

function tick() {
  // The data ages even while a request hangs.
  if (isStale()) {
    drawHeader(view.name)
  }
  pollCluster()
  // A background tab needs only its title, and must not keep the agent querying all members.
  if (!document.hidden && cluster.members.length > 0) {
    pollEvents()
    pollWhy()
    pollCoordinates()
  }
}

// Navigation and input

/** Selects the view from the URL fragment. `swim ui` prints a URL whose fragment is the token. */
function readFragment() {
  const text = location.hash.slice(1)
  const found = /^\/?(service|member|search)\/(.+)$/.exec(text)
  if (text && !found && !text.startsWith('/')) {
    offerToken(decoded(text))
    history.replaceState(null, '', location.pathname)
    pollCluster({ now: true })
  }
  view = found ? { kind: found[1], name: decoded(found[2]) } : { kind: 'all', name: '' }
  const query = view.kind === 'search' ? view.name : ''
  // An assignment can interrupt an input method.
  if (byId('search').value !== query) {
    byId('search').value = query
  }
  draw()
  if (cluster.members.length > 0) {
    pollWhy({ now: true })
  }
}

/** Percent-decodes `text`, or returns it unchanged if it was truncated within a character. */
function decoded(text) {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}

addEventListener('hashchange', () => {
  readFragment()
  if (view.kind === 'service' || view.kind === 'member') {
    byId('detail-title').focus()
    scrollTo(0, 0)
  }
})

byId('search').addEventListener('input', () => {
  const text = byId('search').value
  // A search adds one history entry, so that the back button does not step through each letter.
  const next = text.trim() ? fragmentFor('search', text) : '#/'
  if (view.kind === 'search') {
    history.replaceState(null, '', next)
  } else {
    history.pushState(null, '', next)
  }
  readFragment()
})

addEventListener('keydown', event => {
  if (event.key === '/' && event.target.tagName !== 'INPUT') {
    event.preventDefault()
    byId('search').focus()
  }
})

byId('login').addEventListener('submit', event => {
  event.preventDefault()
  offerToken(byId('token').value)
  byId('token').value = ''
  pollCluster({ now: true })
})

addEventListener('resize', drawMaps)
document.addEventListener('visibilitychange', draw)

readFragment()
tick()
new Worker('ui/ticker.js').addEventListener('message', tick)
