import { identityOf, liveMembers } from '../cluster/member-metadata.ts'
import type { UnderlayPort } from '../cluster/underlay/index.ts'
import type { NodeId } from '../model/ids.ts'
import type { PeerClocks } from './index.ts'

/**
 * Calls `listener` with the sorted ids of the live nodes that have `role`, including this one, now and after each
 * change. Nodes whose links are refused for clock skew are left out. Returns a function that stops watching.
 */
export function watchAlive(
  underlay: UnderlayPort,
  clocks: PeerClocks,
  role: string,
  listener: (nodes: readonly NodeId[]) => void,
): () => void {
  let lastReported: string | null = null
  const report = () => {
    const living = liveMembers(underlay).filter(
      (host) => identityOf(host).roles.includes(role) && !clocks.apart.has(host.id),
    )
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
