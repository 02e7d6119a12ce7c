// Selects the members and instances that match all the words of a search.

import { statusOf, tagsOf } from './elements.js'
import { groupByService, isUnhealthy, labelsOf } from './services.js'

/** These words select by state. As parts of a text, `healthy` would also find `unhealthy`. */
const STATE_WORDS = new Map([
  ['healthy', instance => instance.state === 'healthy'],
  ['unhealthy', isUnhealthy],
  ['failing', instance => instance.state === 'failing'],
])

/** A text in quotes, as `swim members` prints a key or a value that has a space. */
const QUOTED = /(?<=^|[\s=])"((?:\\.|[^"\\])*)"/g
const WORD = new RegExp(`(?:${QUOTED.source}|\\S)+`, 'g')

export function searchInstances({ members, instances }, query) {
  const memberTags = new Map(members.map(it => [it.name, tagsOf(it)]))
  const down = new Set(instancesOfDownServices(instances))
  return instances.filter(it => {
    const tags = [...labelsOf(it), ...memberTags.get(it.member) ?? []]
    const outage = down.has(it) ? 'down' : ''
    const texts = [it.service, it.id, it.address, it.member, it.state, it.reason, outage]
    return wordsOf(query, tags).every(word => {
      return STATE_WORDS.get(word)?.(it) ?? matches(word, texts, tags)
    })
  })
}

export function searchMembers({ members, instances }, query) {
  const byMember = Map.groupBy(instances, it => it.member)
  const down = new Set(instancesOfDownServices(instances).map(it => it.member))
  return members.filter(member => wordsOf(query, tagsOf(member)).every(word => {
    const own = byMember.get(member.name) ?? []
    const outage = down.has(member.name) ? 'down' : ''
    const isHealthy = member.status === 'alive' && !member.flapping && !own.some(isUnhealthy)
    switch (word) {
      case 'healthy':
        return isHealthy
      case 'unhealthy':
        return !isHealthy && member.status !== 'left'
      case 'failing':
        return own.some(STATE_WORDS.get(word))
      case 'suspected':
        return member.status === 'suspect'
      default:
        return matches(word, [member.name, statusOf(member), member.address, outage], tagsOf(member))
    }
  }))
}

function instancesOfDownServices(instances) {
  return groupByService(instances).filter(it => it.isDown).flatMap(it => it.all)
}

/**
 * Returns the words that remain to be matched once `tags` are taken out of the query. The page
 * shows a value without quotes, so only the tag itself can tell where a pasted one ends.
 */
function wordsOf(query, tags) {
  let rest = ` ${query.toLowerCase()} `
  for (const tag of tags.filter(it => it.includes('='))) {
    rest = rest.replace(` ${tag.toLowerCase()} `, ' ')
  }
  const unquote = (_, text) => text.replace(/\\(.)/g, '$1')
  return (rest.match(WORD) ?? []).map(word => word.replace(QUOTED, unquote))
}

/** `key=value` must be a whole tag, and `key=` a whole key. Other words can be part of any text. */
function matches(word, texts, tags) {
  if (!word.includes('=')) {
    return [...texts, ...tags].some(it => it?.toLowerCase().includes(word))
  }
  const isKey = word.indexOf('=') === word.length - 1
  return tags.map(it => it.toLowerCase()).some(it => isKey ? it.startsWith(word) : it === word)
}
