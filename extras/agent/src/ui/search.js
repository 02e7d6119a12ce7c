// Selects the members and instances that match all the words of a search.

import { statusOf, tagsOf } from './elements.js'
import { isUnhealthy, labelsOf } from './services.js'

/** These words select by state. As parts of a text, `healthy` would also find `unhealthy`. */
const STATE_WORDS = new Map([
  ['healthy', instance => instance.state === 'healthy'],
  ['unhealthy', isUnhealthy],
  ['failing', instance => instance.state === 'failing'],
])

export function searchInstances({ members, instances }, query) {
  const memberTags = new Map(members.map(it => [it.name, tagsOf(it)]))
  return instances.filter(it => wordsOf(query).every(word => {
    const tags = [...labelsOf(it), ...memberTags.get(it.member) ?? []]
    const texts = [it.service, it.id, it.address, it.member, it.state, it.reason]
    return STATE_WORDS.get(word)?.(it) ?? matches(word, texts, tags)
  }))
}

export function searchMembers({ members, instances }, query) {
  const byMember = Map.groupBy(instances, it => it.member)
  return members.filter(member => wordsOf(query).every(word => {
    const own = byMember.get(member.name) ?? []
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
        return matches(word, [member.name, statusOf(member), member.address], tagsOf(member))
    }
  }))
}

function wordsOf(query) {
  return query.toLowerCase().split(/\s+/).filter(Boolean)
}

/** `key=value` must be a whole tag, and `key=` a whole key. Other words can be part of any text. */
function matches(word, texts, tags) {
  if (!word.includes('=')) {
    return [...texts, ...tags].some(it => it?.toLowerCase().includes(word))
  }
  const isKey = word.indexOf('=') === word.length - 1
  return tags.map(it => it.toLowerCase()).some(it => isKey ? it.startsWith(word) : it === word)
}
