// Instances of services: which ones fail, and why.

/** Different reasons in one line. */
const REASONS_MAX = 3

export function isFailing(instance) {
  return instance.failing !== null
}

/** `timed out`, or all different reasons with their numbers. */
export function reasonsOf(instances) {
  const groups = [...Map.groupBy(instances, it => it.failing)]
  groups.sort((one, other) => other[1].length - one[1].length)
  if (groups.length === 1) {
    return groups[0][0]
  }
  const words = groups.slice(0, REASONS_MAX).map(([reason, all]) => `${reason} (${all.length})`)
  return [...words, ...(groups.length > REASONS_MAX ? ['...'] : [])].join(', ')
}

/** The instances of each service. Those with the largest share of failing ones come first. */
export function grouped(instances) {
  const groups = [...Map.groupBy(instances, it => it.service)].map(([name, all]) => {
    const failing = all.filter(isFailing)
    return { name, all, failing, share: failing.length / all.length }
  })
  return groups.sort((one, other) => other.share - one.share)
}
