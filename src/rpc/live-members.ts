import type { HostId } from '../base/ids.ts'
import { identityOf, livingHosts } from '../cluster/member-metadata.ts'
import type { UnderlayPort } from '../cluster/underlay/index.ts'
import type { PeerClocks } from './index.ts'

/**
 * Tells the nodes that live and have `role`, this one too where it has it, now and at each change: in the same order
 * everywhere. One whose clock is too far off is as good as dead: nothing is exchanged with it. The returned function ends it.
 */
export function watchAlive(
  underlay: UnderlayPort,
  clocks: PeerClocks,
  role: string,
  listener: (nodes: readonly HostId[]) => void,
): () => void {
  let told: string | null = null
  const tell = () => {
    const living = livingHosts(underlay).filter(
      (host) => identityOf(host).roles.includes(role) && !clocks.apart.has(host.id),
    )
    const nodes = living.map(({ id }) => id).sort()
    if (told === nodes.join()) return
    told = nodes.join()
    listener(nodes)
  }
  tell()
  const ends = [underlay.on(tell), clocks.watch(tell)]
  return () => {
    for (const end of ends) end()
  }
}
