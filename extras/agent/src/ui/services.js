// The health of service instances.

/** The maximum number of distinct failure reasons in one line. */
const MAX_REASONS = 3

/** The states of an instance, worst first, and their colors. */
export const STATE_COLORS = {
  lost: 'bad', failing: 'bad', left: 'warning', suspected: 'warning', healthy: 'good',
}

/**
 * Returns the live and the lost instances. Each has a `state` from STATE_COLORS, and a `reason`
 * unless it is healthy. The agent remembers a lost instance for longer than it lists its member.
 */
export function listInstances(members, services) {
  const statuses = new Map(members.map(it => [it.name, it.status]))
  return services.map(it => {
    // Either list can be the newer one, so a loss counts as soon as one of them has it.
    const status = it.lost ?? statuses.get(it.member)
    if (status === 'dead') {
      return { ...it, state: 'lost', reason: 'its member is dead' }
    }
    if (status === 'left') {
      return { ...it, state: 'left', reason: 'its member has left' }
    }
    if (it.failing !== null) {
      return { ...it, state: 'failing', reason: it.failing }
    }
    if (status === 'suspect') {
      return { ...it, state: 'suspected', reason: 'its member is suspected' }
    }
    return { ...it, state: 'healthy' }
  })
}

export function isUnhealthy(instance) {
  return instance.state === 'failing' || instance.state === 'lost'
}

/** Returns an object with the list of instances in each state. */
export function splitByState(instances) {
  const groups = Map.groupBy(instances, it => it.state)
  return Object.fromEntries(Object.keys(STATE_COLORS).map(it => [it, groups.get(it) ?? []]))
}

/** Returns an instance's tags and metadata. */
export function labelsOf(instance) {
  return [...instance.tags, ...Object.entries(instance.meta ?? {}).map(it => it.join('='))]
}

/** Returns the common failure reason, such as `timed out`, or the distinct reasons with counts. */
export function reasonsOf(instances) {
  const groups = [...Map.groupBy(instances, it => it.reason)]
  groups.sort((a, b) => b[1].length - a[1].length)
  if (groups.length === 1) {
    return groups[0][0]
  }
  const parts = groups.slice(0, MAX_REASONS).map(([reason, all]) => `${reason} (${all.length})`)
  return [...parts, ...(groups.length > MAX_REASONS ? ['...'] : [])].join(', ')
}

/**
 * Groups instances by service. A service `isDown` if it has lost members and has no instance left
 * that might work, and `isGone` if all of its members have left. Those come first, and then the
 * ones with the largest unhealthy share.
 */
export function groupByService(instances) {
  const groups = [...Map.groupBy(instances, it => it.service.toLowerCase()).values()].map(all => {
    const states = splitByState(all)
    const share = all.filter(isUnhealthy).length / all.length
    const isDown = states.lost.length > 0 && states.healthy.length + states.suspected.length === 0
    const isGone = states.left.length === all.length
    return { name: all[0].service, all, ...states, share, isDown, isGone }
  })
  return groups.sort((a, b) => b.isDown - a.isDown || b.isGone - a.isGone || b.share - a.share)
}
