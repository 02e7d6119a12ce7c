// The health of service instances.

/** The maximum number of distinct failure reasons in one line. */
const MAX_REASONS = 3

export function isFailing(instance) {
  return instance.failing !== null
}

/** Returns the common failure reason, such as `timed out`, or the distinct reasons with counts. */
export function reasonsOf(instances) {
  const groups = [...Map.groupBy(instances, it => it.failing)]
  groups.sort((a, b) => b[1].length - a[1].length)
  if (groups.length === 1) {
    return groups[0][0]
  }
  const parts = groups.slice(0, MAX_REASONS).map(([reason, all]) => `${reason} (${all.length})`)
  return [...parts, ...(groups.length > MAX_REASONS ? ['...'] : [])].join(', ')
}

/** Groups instances by service. Services with the largest failing share come first. */
export function groupByService(instances) {
  const groups = [...Map.groupBy(instances, it => it.service)].map(([name, all]) => {
    const failing = all.filter(isFailing)
    return { name, all, failing, share: failing.length / all.length }
  })
  return groups.sort((a, b) => b.share - a.share)
}
