import { TrustDigests } from '../../features/cluster/trust-digests.ts'
import type { ConfigReloader } from '../../features/config/reloader.ts'
import type { NodeParts } from '../../features/node-parts.ts'
import type { Listener } from '../../mqtt/listener/contract.ts'
import { loadedTrust } from '../../runtime/trust/loaded-trust.ts'

/** Starts comparing this node's trust with that of the others. A worker has its node's files, and publishes nothing. */
export function startTrustDigests(
  { context, cluster, plugins, clock, log, stops }: NodeParts,
  reloader: ConfigReloader,
  listening: readonly Listener[],
): TrustDigests {
  const { certificatesInUse, worker } = context
  const digests = new TrustDigests({ underlay: cluster.underlay, keys: cluster.overlay.keys, clock, log })
  stops.push(async () => digests.stop())
  if (worker === undefined)
    void digests.follow(() => loadedTrust({ config: reloader.current.config, listening, certificatesInUse, plugins }))
  return digests
}
