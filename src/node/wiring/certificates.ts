import { wallClock } from '../../base/time/clock.ts'
import { usesAuth } from '../../config/auth-providers.ts'
import type { CertificateReloader } from '../../mqtt/listener/certificate-reloader.ts'
import { renewalsDirectory } from '../../mqtt/listener/stored-renewals.ts'
import { CertificateHolders } from '../certificates/holders.ts'
import { CertificateMonitor } from '../certificates/monitor.ts'
import { CertificateRenewer } from '../certificates/renewer.ts'
import { CERTIFICATES_SERVICE, CertificateSigner } from '../certificates/signer.ts'
import type { NodeConnectors } from './connectors.ts'
import type { NodeParts } from './parts.ts'

/** Starts renewing and monitoring the node's certificates. Returns null in a worker, which only reloads them. */
export async function startCertificates(
  { config, context: { worker, certificatesInUse, dataPath }, cluster, ranges, clock, log, stops }: NodeParts,
  connectors: Pick<NodeConnectors, 'outgoingTls'>,
): Promise<CertificateMonitor | null> {
  if (worker !== undefined) return null
  const { services, members, peers } = cluster
  const reloaders = certificatesInUse?.reloaders ?? new Map<string, CertificateReloader>()
  const wall = wallClock(clock)
  const holders = new CertificateHolders(cluster.overlay.keys, clock)
  const signer = new CertificateSigner({
    certificateFiles: () => Array.from(reloaders.values(), ({ files }) => files.cert!),
    clockAheadMs: (node) => peers.clocks.skewed.get(node) ?? peers.clocks.apart.get(node) ?? 0,
    isRemoved: (node) => ranges.meta.state.gone.has(node),
    holders,
    members,
    wall,
    log,
  })
  services.serve(CERTIFICATES_SERVICE, signer)
  const signers = services.client(CERTIFICATES_SERVICE)
  const renewer = new CertificateRenewer({ signers, members, directory: renewalsDirectory(dataPath), wall, log })
  const logins = usesAuth(config, 'postgres')
    ? [{ endpoint: 'plugins.authPostgres', tls: config.plugins.authPostgres.tls }]
    : []
  const outgoing = () => (config.node.roles.includes('mqtt') ? [...logins, ...connectors.outgoingTls()] : [])
  const monitor = new CertificateMonitor({ reloaders, outgoing, holders, renewer, wall, log })
  stops.push(async () => monitor.stop())
  await monitor.catchUp()
  return monitor
}
