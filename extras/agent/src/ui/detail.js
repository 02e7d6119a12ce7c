// The section about the selected service or member, or the instances that match the search.

import { TOKEN_ADVICE, cluster, getRestricted } from './agent.js'
import {
  age, byId, createElement, drawTable, escapeInvisible, isSameName, link, setText, tagsOf, timeOf,
  updateChildren,
} from './elements.js'
import { searchInstances } from './search.js'
import { STATE_COLORS, isUnhealthy, labelsOf, splitByState } from './services.js'

/** The agent's diagnosis of a member, and the name that was asked for. */
let why = { name: '', text: '' }

export function drawDetail({ kind, name }) {
  byId('detail').hidden = kind === 'all'
  byId('page').classList.toggle('searching', kind === 'search')
  if (kind === 'all') {
    return
  }
  const member = cluster.members.find(it => kind === 'member' && isSameName(it.name, name))
  const instances = kind === 'search'
    ? searchInstances(cluster, name)
    : cluster.instances.filter(it => isSameName(it[kind], name))
  const states = splitByState(instances)
  const facts = kind === 'member' ? factsOf(member, instances) : []
  if (instances.length > 0) {
    facts.push(countInstances(instances.length, states))
  } else if (kind === 'service' && !cluster.noServices) {
    facts.push('This agent knows no instance of this service.')
  }
  const title = kind === 'search' ? 'Services' : member?.name ?? instances[0]?.[kind] ?? name
  setText('detail-title', title)
  setText('facts', facts.join(', '))
  byId('facts').className = instances.some(isUnhealthy) ? 'bad' : 'muted'
  byId('removal').hidden = states.lost.length + states.left.length === 0
  drawInstances(kind, Object.values(states).flat())
  const text = kind === 'member' && why.name === name ? why.text : ''
  const lines = text ? text.split('\n') : []
  updateChildren('why', ...lines.map(it => document.createTextNode(`${escapeInvisible(it)}\n`)))
}

function factsOf(member, instances) {
  if (!member && instances.length > 0) {
    return ['no longer in the member list']
  }
  if (!member) {
    return ['This agent knows no member with this name.']
  }
  const since = `${member.status} for ${age(member.since_unix_ms, cluster.unixMs)}`
  return [since, member.address, tagsOf(member).join(' ')].filter(Boolean)
}

function countInstances(total, { lost, failing, left, suspected }) {
  const problems = [
    failing.length > 0 && `${failing.length} failing`,
    lost.length > 0 && `${lost.length} lost with a dead member`,
    left.length > 0 && `${left.length} on a member that has left`,
    suspected.length > 0 && `${suspected.length} on a suspected member`,
  ].filter(Boolean)
  const noun = total === 1 ? 'instance' : 'instances'
  return `${total} ${noun}, ${problems.join(', ') || 'none failing'}`
}

function drawInstances(kind, instances) {
  const addressCell = it => createElement('small', { class: 'address' }, it.address)
  const memberCell = it => [link('member', it.member), ' ', addressCell(it)]
  const stateColor = it => it && STATE_COLORS[it.state]
  const columns = [
    ['state', it => it.reason ?? warningOf(it) ?? 'healthy', stateColor],
    ['since', it => age(it.since_unix_ms, cluster.unixMs), () => 'nowrap'],
    kind === 'member' ? ['address', addressCell] : ['member', memberCell],
    ['tags', it => labelsOf(it).join(' '), () => 'tags wide muted'],
  ]
  if (kind !== 'service') {
    columns.unshift(['service', it => link('service', it.service)])
  }
  const emptyText = cluster.noServices ? `Unknown: ${cluster.noServices}` : 'No known services'
  drawTable('instances', columns, instances, emptyText)
}

function warningOf(instance) {
  const check = instance.checks?.find(it => it.status === 'warning')
  return check && `healthy, with a warning: ${check.output}`
}

/** Loads the agent's diagnosis and history of a member, for the next `drawDetail`. */
export async function reloadWhy(name) {
  // In a path, a name such as `..` or `service/web` means something else.
  const member = cluster.members.find(it => isSameName(it.name, name))
  const selector = member ? `@${member.id}` : encodeURIComponent(name)
  try {
    const { body } = await getRestricted(`v1/why/${selector}`)
    const history = body.history.map(it => `${timeOf(it.unix_ms)}  ${it.text}`)
    // If no member has the name, the agent explains the service that has it.
    const isService = body.diagnosis.startsWith('service_')
    why = { name, text: isService ? '' : [body.explanation, body.advice, ...history].join('\n') }
  } catch (error) {
    const advice = `To see this member's history, ${TOKEN_ADVICE}`
    const texts = { 403: advice, 404: '' }
    why = { name, text: texts[error.cause] ?? `The history is unavailable. ${error.message}` }
  }
}
