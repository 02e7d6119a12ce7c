// Requests to the agent, and what the page knows from them.
//
// No request stays open, because all tabs share the browser's six connections to the agent.

import { listInstances } from './services.js'
import { askOtherTabs, checkOfferedToken, currentToken, markAccepted } from './token.js'

/** Older data is marked as stale, even if its reload is still pending. */
const MAX_FRESH_MS = 4000
/** Longer than MAX_FRESH_MS, so that a slow link shows stale data rather than none. */
const TIMEOUT_MS = 8000
/** An agent that is not ready holds back its services for seconds. */
const NOT_READY_TIMEOUT_MS = 1000

export const NOT_RESPONDING = 'The agent is not responding.'
export const TOKEN_ADVICE =
  'start the agent with --http-read-token-file and open the URL from `swim ui`.'

/** The result of the last successful reload. */
export let cluster = {
  /** All members, with this agent first. */
  members: [],
  /** See `listInstances`. */
  instances: [],
  /** `null` if the agent runs without --views. */
  consistentView: null,
  /** Why the agent is not ready, or an empty string. */
  notReady: '',
  /** Why the agent did not list its services, or an empty string. */
  noServices: '',
  /** The time of the data on the agent's clock, which can be hours from the browser's. */
  unixMs: 0,
}
/** The error of the last reload, or `null` if it succeeded. */
export let failure = null

/** When the last successful reload started, or else when the page was opened. */
let loadedAt = readClocks()
/** The last 403 error and the token that was sent, or `null`. */
let forbidden = null

export function dataAgeMs() {
  // The monotonic clock can stop while the computer sleeps, and the other one can be set back.
  return Math.max(...readClocks().map((now, index) => now - loadedAt[index]))
}

export function isStale() {
  return failure !== null || dataAgeMs() > MAX_FRESH_MS
}

function readClocks() {
  return [performance.now(), Date.now()]
}

/** Updates `cluster` and `failure`. */
export async function reload() {
  let error = await loadCluster().then(() => null, it => it)
  if (error?.cause === 401 && await askOtherTabs()) {
    error = await loadCluster().then(() => null, it => it)
  }
  failure = error
}

async function loadCluster() {
  const startedAt = readClocks()
  await checkOfferedToken(token => get('v1/members', { token }).catch(ignoreUnavailable))
  // On a slow link, one request after another would take longer than the data stays fresh.
  const memberList = get('v1/members')
  const readiness = getNotReadyReason(memberList)
  const [{ body: members, unixMs }, notReady, { services, noServices }, views] =
    await Promise.all([memberList, readiness, getServices(readiness), get('v1/views')])
  const instances = listInstances(members, services)
  cluster = { members, instances, consistentView: views.body, notReady, noServices, unixMs }
  loadedAt = startedAt
  markAccepted()
}

/** The agent checks the token before it answers that it is unavailable. */
function ignoreUnavailable(error) {
  if (error.cause !== 503) {
    throw error
  }
}

async function getNotReadyReason(memberList) {
  try {
    await request('readyz', {})
    const [local] = (await memberList).body
    return local.partial ?? ''
  } catch (error) {
    ignoreUnavailable(error)
    return error.message
  }
}

/** A starting agent lists members before it knows their services. */
async function getServices(readiness) {
  const unknown = { services: [], noServices: 'the agent is not ready' }
  // Waiting in every tab would use up the connections.
  if (cluster.notReady && document.hidden) {
    return unknown
  }
  const waiting = new AbortController()
  const giveUp = () => waiting.abort()
  readiness.then(notReady => notReady && setTimeout(giveUp, NOT_READY_TIMEOUT_MS), giveUp)
  try {
    const { body } = await get('v1/services?all_lost=true', { signals: [waiting.signal] })
    return { services: body, noServices: '' }
  } catch (error) {
    if (await readiness) {
      return unknown
    }
    ignoreUnavailable(error)
    return { services: [], noServices: error.message }
  }
}

/**
 * Gets a path that only an agent with a token serves. A 403 is remembered until the token changes,
 * because the browser logs each failed request.
 */
export async function getRestricted(path) {
  const token = currentToken()
  if (forbidden && forbidden.token === token) {
    throw forbidden.error
  }
  try {
    return await get(path)
  } catch (error) {
    if (error.cause === 403) {
      forbidden = { token, error }
    }
    throw error
  }
}

/**
 * Returns the JSON `body` of a response, and its time as `unixMs`. The error has a message for the
 * user, and the status as its `cause` if the agent itself has answered.
 */
export async function get(path, options = {}) {
  const { text, headers } = await request(path, options)
  const body = parseJson(text)
  if (body === undefined) {
    throw new Error(`${NOT_RESPONDING} Something else, such as a proxy, answers in its place.`)
  }
  return { body, unixMs: Date.parse(headers.get('Date')) }
}

async function request(path, { token = currentToken(), signals = [] }) {
  const headers = token ? { Authorization: `Bearer ${token}` } : {}
  const signal = AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), ...signals])
  let response, text
  try {
    response = await fetch(path, { headers, signal, cache: 'no-store' })
    text = await response.text()
  } catch {
    // The browser's own message is something like "Failed to fetch".
    throw new Error(NOT_RESPONDING)
  }
  if (response.ok) {
    return { text, headers: response.headers }
  }
  const reason = parseJson(text)?.error
  if (typeof reason !== 'string') {
    throw new Error(`${NOT_RESPONDING} A proxy answers with status ${response.status}.`)
  }
  throw new Error(reason, { cause: response.status })
}

function parseJson(text) {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}
