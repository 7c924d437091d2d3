import { wallClock } from '../../base/clock.ts'
import type { CertificateReloader } from '../../mqtt/listener/certificate-reloader.ts'
import { renewalsDirectory } from '../../mqtt/listener/stored-renewals.ts'
import { CertificateMonitor } from '../certificates/monitor.ts'
import { CertificateRenewer } from '../certificates/renewer.ts'
import { CERTIFICATES_SERVICE, CertificateSigner } from '../certificates/signer.ts'
import type { ServingContext } from '../contract.ts'
import type { NodeParts } from './parts.ts'

/** Starts renewing and monitoring the node's certificates. Returns null in a worker, which only reloads them. */
export async function startCertificates(
  { cluster, clock, log }: NodeParts,
  { worker, certificatesInUse, dataPath }: ServingContext,
  stops: (() => Promise<void>)[],
): Promise<CertificateMonitor | null> {
  if (worker !== undefined) return null
  const { services, members, peers } = cluster
  const reloaders = certificatesInUse?.reloaders ?? new Map<string, CertificateReloader>()
  const wall = wallClock(clock)
  const signer = new CertificateSigner({
    certificateFiles: () => Array.from(reloaders.values(), ({ files }) => files.cert!),
    clockAheadMs: (node) => peers.clocks.skewed.get(node) ?? peers.clocks.apart.get(node) ?? 0,
    members,
    wall,
    log,
  })
  services.serve(CERTIFICATES_SERVICE, signer)
  const signers = services.client(CERTIFICATES_SERVICE)
  const renewer = new CertificateRenewer({ signers, members, directory: renewalsDirectory(dataPath), wall, log })
  const monitor = new CertificateMonitor({ reloaders, renewer, wall, log })
  stops.push(async () => monitor.stop())
  await monitor.catchUp()
  return monitor
}
