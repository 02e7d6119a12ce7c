// The token of this tab. It lasts only as long as the tab, so a new tab asks the open ones.

/** The characters that the agent allows in a token. `fetch` throws on most others. */
const TOKEN = /^[!-~]+$/
/** The spaces and typographic quotes that chats and documents put around a token. */
const PADDING = /^[\s\p{Cf}\p{Pi}\p{Pf}„‚]+|[\s\p{Cf}\p{Pi}\p{Pf}„‚]+$/gu
/** How long to wait for a token from another tab before asking the user. */
const OFFER_TIMEOUT_MS = 500

const otherTabs = new BroadcastChannel('token')

/** A token that the agent has not checked yet, and whether the user supplied it, or `null`. */
let candidate = null
/** Whether the agent has accepted the last request. */
let isAccepted = false
/** Ends the wait in `askOtherTabs`. */
let onOffer = null
/** Why the user's last token was refused, or an empty string. */
export let refusal = ''

export function currentToken() {
  return sessionStorage.token
}

/** Proposes a token. It replaces the current one only if the agent accepts it. */
export function offerToken(text) {
  const token = text.replace(PADDING, '')
  const isValid = TOKEN.test(token)
  candidate = isValid ? { token, isFromUser: true } : null
  refusal = isValid ? '' : 'a token has only ASCII letters, digits and punctuation, and no spaces'
}

/** Checks the proposed token, if any, with `request`, which must throw like `get` in agent.js. */
export async function checkOfferedToken(request) {
  const checked = candidate
  if (!checked) {
    return
  }
  try {
    await request(checked.token)
    sessionStorage.token = checked.token
    refusal = ''
  } catch (error) {
    if (error.cause !== 401) {
      throw error
    }
    refusal = checked.isFromUser ? error.message : refusal
  }
  if (candidate === checked) {
    candidate = null
  }
}

/** Records that the agent accepts this tab's requests, so that other tabs can have its token. */
export function markAccepted() {
  isAccepted = true
  refusal = ''
}

/** Asks for a token after the agent has refused a request. Resolves to whether a tab offers one. */
export function askOtherTabs() {
  isAccepted = false
  otherTabs.postMessage({ needsToken: true })
  return new Promise(resolve => {
    onOffer = () => resolve(true)
    setTimeout(resolve, OFFER_TIMEOUT_MS, false)
  })
}

otherTabs.addEventListener('message', ({ data }) => {
  if (data.needsToken && isAccepted && currentToken()) {
    otherTabs.postMessage({ token: currentToken() })
  } else if (data.token && !isAccepted) {
    candidate ??= { token: data.token, isFromUser: false }
    onOffer?.()
  }
})
