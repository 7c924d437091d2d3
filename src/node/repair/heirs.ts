import type { NodeId } from '../../base/ids.ts'
import { identityOf } from '../../cluster/member-metadata.ts'
import { isStateful } from '../../cluster/roles.ts'
import type { UnderlayPort } from '../../cluster/underlay/index.ts'
import type { RangeStats } from '../../kv/store/health/metrics.ts'

/**
 * Returns the node that can take over a range whose only voter is the local replica, as in a cluster of two: one with a
 * current learner and the range's role, or one that already leads. Returns null if there is none.
 */
export function heirOf(stats: RangeStats, underlay: Pick<UnderlayPort, 'self' | 'member'>): string | null {
  const { descriptor, leads, leaderStore, lag } = stats
  if (!leads) return leaderStore
  const heir = descriptor.replicas.find(({ store }) => {
    const member = store === underlay.self.id ? null : underlay.member(store as NodeId)
    if (member === null || member.state === 'dead' || typeof lag[store] !== 'number') return false
    const { roles } = identityOf(member)
    if (descriptor.service === 'cluster') return isStateful(roles)
    // Only `cluster` and `dist` have learners on nodes that may not vote.
    return descriptor.service !== 'dist' || roles.includes('dist')
  })
  return heir?.store ?? null
}
