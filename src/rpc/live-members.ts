import { identityOf, liveMembers } from '../cluster/member-metadata.ts'
import type { UnderlayPort } from '../cluster/underlay/index.ts'
import type { NodeId } from '../domain/ids.ts'
import type { PeerClocks } from './index.ts'

export type RoleFilter = string | ((roles: readonly string[]) => boolean)

/**
 * Calls `listener` with the sorted ids of the live nodes that have `role`, or whose roles it accepts, including this
 * one, now and after each change. Nodes whose links are refused for clock skew are left out.
 * Returns a function that stops watching.
 */
export function watchAlive(
  underlay: UnderlayPort,
  clocks: PeerClocks,
  role: RoleFilter,
  listener: (nodes: readonly NodeId[]) => void,
): () => void {
  const accepts = typeof role === 'string' ? (roles: readonly string[]) => roles.includes(role) : role
  let lastReported: string | null = null
  const report = () => {
    const living = liveMembers(underlay).filter((host) => accepts(identityOf(host).roles) && !clocks.apart.has(host.id))
    const nodes = living.map(({ id }) => id).sort()
    if (lastReported === nodes.join()) return
    lastReported = nodes.join()
    listener(nodes)
  }
  report()
  const ends = [underlay.on(report), clocks.watch(report)]
  return () => {
    for (const end of ends) end()
  }
}
