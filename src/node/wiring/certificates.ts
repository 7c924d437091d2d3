import { join } from 'node:path'
import { wallClock } from '../../base/time/clock.ts'
import { usesAuth } from '../../config/auth-providers.ts'
import { readAddresses } from '../../data-dir/address-book.ts'
import { CERTIFICATES_SERVICE, CertificateSigner } from '../../features/certificates/signer.ts'
import type { NodeParts } from '../../features/node-parts.ts'
import type { CertificateReloader } from '../../mqtt/listener/certificate-reloader.ts'
import { renewalsDirectory } from '../../mqtt/listener/stored-renewals.ts'
import { ClockWitnesses } from '../../runtime/certificates/clock-witnesses.ts'
import { CertificateHistory } from '../../runtime/certificates/history.ts'
import { CertificateHolders } from '../../runtime/certificates/holders.ts'
import { CertificateMonitor } from '../../runtime/certificates/monitor.ts'
import { CertificateRenewer } from '../../runtime/certificates/renewer.ts'
import type { NodeConnectors } from './connectors.ts'

/** Starts renewing and monitoring the node's certificates. Returns null in a worker, which only reloads them. */
export async function startCertificates(
  { config, context: { worker, certificatesInUse, dataPath }, cluster, ranges, clock, log, stops }: NodeParts,
  connectors: Pick<NodeConnectors, 'outgoingTls'>,
): Promise<CertificateMonitor | null> {
  if (worker !== undefined) return null
  const { services, members } = cluster
  const reloaders = certificatesInUse?.reloaders ?? new Map<string, CertificateReloader>()
  const wall = wallClock(clock)
  const holders = new CertificateHolders(cluster.overlay.keys, clock)
  const witnesses = new ClockWitnesses({
    keys: cluster.overlay.keys,
    members,
    // A node without a replica of the member registry knows its peers only by their addresses until one responds.
    awaitsMembers: () =>
      [...cluster.memberList.registry.ids()].length === 0 &&
      readAddresses(dataPath).some(({ name, isRemoved }) => !isRemoved && !/\/\d+$/.test(name)),
    wall,
  })
  const signer = new CertificateSigner({
    certificateFiles: () => Array.from(reloaders.values(), ({ files }) => files.cert!),
    witnesses,
    isRemoved: (node) => ranges.meta.state.gone.has(node),
    holders,
    members,
    wall,
    log,
  })
  services.serve(CERTIFICATES_SERVICE, signer)
  const signers = services.client(CERTIFICATES_SERVICE)
  const renewals = renewalsDirectory(dataPath)
  const directory = join(dataPath, 'certificate-history')
  const history = new CertificateHistory({ directory, renewals, witnesses, wall, log })
  const renewer = new CertificateRenewer({ signers, members, directory: renewals, history, wall, log })
  if (certificatesInUse !== undefined) certificatesInUse.beforeLoad = (path) => renewer.choose(path)
  const logins = usesAuth(config, 'postgres')
    ? [{ endpoint: 'plugins.authPostgres', tls: config.plugins.authPostgres.tls }]
    : []
  const outgoing = () => (config.node.roles.includes('mqtt') ? [...logins, ...connectors.outgoingTls()] : [])
  const monitor = new CertificateMonitor({ reloaders, outgoing, holders, witnesses, renewer, wall, log })
  stops.push(async () => {
    monitor.stop()
    delete certificatesInUse?.beforeLoad
  })
  await monitor.catchUp()
  return monitor
}
