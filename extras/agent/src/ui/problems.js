// The top of the page: how far the data can be trusted, and what is wrong in the cluster.

import { NOT_RESPONDING, cluster, dataAgeMs, failure, isStale } from './agent.js'
import {
  STATUS_COLORS, age, byId, createElement, duration, link, setText, updateChildren,
} from './elements.js'
import { groupByService, reasonsOf } from './services.js'
import { currentToken, refusal } from './token.js'

/** The maximum number of lines about services and members. */
const MAX_PROBLEMS = 6
/** More members than this with the same problem share a line. */
const MAX_NAMED = 3
/** The health score from which the agent doubts its own view. One lost ack gives a score of 1. */
const MIN_DOUBTFUL_SCORE = 2

/** Draws the header and the tab's title, which starts with `viewName`. */
export function drawHeader(viewName) {
  const [local] = cluster.members
  const doubts = agentProblems()
  const summary = summarize()
  document.title = [viewName, summary, local?.name ?? 'swim'].filter(Boolean).join(' - ')
  setText('title', local?.name ?? 'swim')
  setText('count', summary)
  byId('page').classList.toggle('empty', !local)
  byId('page').classList.toggle('stale', isStale())
  const isUnsure = isStale() || cluster.notReady || local?.isolation || missesAcks()
  byId('page').classList.toggle('unsure', Boolean(isUnsure))
  byId('login').hidden = failure?.cause !== 401
  setText('refusal', refusal && `This token was refused: ${refusal}.`)

  const services = groupByService(cluster.instances)
  const problems = [...services.flatMap(serviceProblems), ...memberProblems()]
  if (problems.length > MAX_PROBLEMS) {
    const rest = problems.splice(MAX_PROBLEMS - 1)
    problems.push(['bad', `and ${rest.length} more: see below`])
  }
  // A service that is down comes before all else that is current, but never displaces a doubt.
  const down = problems.splice(0, services.filter(it => it.isDown).length)
  const lines = [...staleWarning(), ...down, ...doubts, ...problems]
  if (lines.length === 0 && local) {
    lines.push(['good', 'No known problems.'])
  }
  const items = lines.map(([color, ...content]) => createElement('li', { class: color }, content))
  updateChildren('problems', ...items)
}

function summarize() {
  const { members, notReady } = cluster
  if (members.length === 0) {
    return ''
  }
  if (isStale()) {
    return `stale: ${duration(dataAgeMs())} old`
  }
  const alive = members.filter(it => it.status === 'alive').length
  const doubt = notReady ? 'not ready: ' : members[0].isolation ? 'isolated: ' : ''
  return `${doubt}${alive} of ${members.length} members alive`
}

function staleWarning() {
  if (!isStale()) {
    return []
  }
  const dataAge = ` Showing the last known state, from ${duration(dataAgeMs())} ago.`
  return [['bad banner', describeFailure(), cluster.members.length > 0 ? dataAge : '']]
}

function describeFailure() {
  if (failure?.cause === 401) {
    const problem = currentToken() ? 'no longer accepts the token' : 'requires a token'
    return `This agent ${problem}. \`swim ui\` prints a URL with a valid one.`
  }
  if (failure?.cause) {
    return `The agent reports an error: ${failure.message}.`
  }
  return failure?.message ?? NOT_RESPONDING
}

function agentProblems() {
  const { members: [local], notReady, noServices, consistentView } = cluster
  const texts = []
  if (notReady) {
    texts.push(`This agent is not ready: ${notReady}`)
  } else if (noServices) {
    texts.push(`The services are unknown: ${noServices}`)
  }
  if (local?.isolation && !notReady.includes(local.isolation)) {
    const warning = 'This agent is isolated from other members, so what it shows may be out of date'
    texts.push(`${warning}: ${local.isolation}`)
  }
  if (consistentView && !consistentView.quorum) {
    const missing = consistentView.number === null ? 'view' : 'quorum'
    texts.push(`This agent has no ${missing}, so it cannot lead: see \`swim views\``)
  }
  if (consistentView?.disk_error) {
    texts.push(consistentView.disk_error)
  }
  const lines = texts.map(text => ['bad', text])
  if (missesAcks() && !local.isolation) {
    lines.push(['warning', "This agent's acks are late or missing, so it may overlook failures"])
  }
  return lines
}

/** An agent that is cut off suspects nobody until it has found out that it is isolated. */
function missesAcks() {
  return cluster.members[0]?.health_score >= MIN_DOUBTFUL_SCORE
}

function serviceProblems({ name, all, lost, failing, isDown, isGone }) {
  if (isGone) {
    const left = describeMembers(all, 'has left', 'have left')
    return [['warning', link('service', name), ' has no instances: ', ...left]]
  }
  const line = (...content) => ['bad', link('service', name), ...content]
  const lines = []
  const dead = describeMembers(lost, 'is dead', 'are dead')
  if (isDown) {
    const rest = failing.length > 0 ? `, and the rest is failing: ${reasonsOf(failing)}` : ''
    return [line(` is down, with 0 of ${all.length} healthy: `, ...dead, rest)]
  }
  if (failing.length > 0) {
    lines.push(line(...describeFailing(all, failing), reasonsOf(failing)))
  }
  if (lost.length > 0) {
    lines.push(line(` has lost ${lost.length} of ${all.length} instances: `, ...dead))
  }
  return lines
}

function describeMembers(instances, singular, plural) {
  const names = membersOf(instances)
  return names.length === 1
    ? [link('member', names[0]), ` ${singular}`]
    : [`${names.length} of its members ${plural}`]
}

function describeFailing(all, failing) {
  const [members, affected] = [all, failing].map(membersOf)
  const place = affected.length === 1 ? [' on ', link('member', affected[0])] : []
  if (members.length < all.length) {
    return [...place, ` is unhealthy in ${failing.length} of ${all.length} instances: `]
  }
  if (affected.length === 1) {
    return [...place, ' is unhealthy: ']
  }
  if (affected.length === members.length) {
    return [` is unhealthy on all ${members.length} of its members: `]
  }
  return [` is unhealthy on ${affected.length} of ${members.length} members: `]
}

function membersOf(instances) {
  return [...new Set(instances.map(it => it.member))]
}

function memberProblems() {
  const { members, unixMs } = cluster
  const lines = []
  for (const [status, label] of [['dead', 'dead'], ['suspect', 'suspected']]) {
    const matching = members.filter(it => it.status === status)
    const color = STATUS_COLORS[status]
    if (matching.length > MAX_NAMED) {
      lines.push([color, link('search', status, `${matching.length} members`), ` are ${label}`])
      continue
    }
    for (const { name, since_unix_ms } of matching) {
      const text = ` has been ${label} for ${age(since_unix_ms, unixMs)}`
      lines.push([color, link('member', name), text])
    }
  }
  const flapping = members.filter(it => it.flapping)
  if (flapping.length > MAX_NAMED) {
    const search = link('search', 'flapping', `${flapping.length} members`)
    lines.push(['warning', search, ' are flapping'])
  } else {
    lines.push(...flapping.map(({ name }) => ['warning', link('member', name), ' is flapping']))
  }
  return lines
}
