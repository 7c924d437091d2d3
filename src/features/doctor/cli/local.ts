/** Examines a node from its configuration and its data directory, without its help. It writes nothing and takes no lock. */
import { once } from 'node:events'
import { createServer } from 'node:net'
import { resolve } from 'node:path'
import { systemClock } from '../../../base/time/clock.ts'
import { CERTIFICATE_PART, type Health } from '../../../cluster/health.ts'
import { Keyring } from '../../../cluster/underlay/shell/keyring.ts'
import { probeGossip } from '../../../cluster/underlay/shell/probe.ts'
import { type ConfigFlags, inspectFlags, launchOf } from '../../../command/load-config.ts'
import { type Config, maskConfig } from '../../../config/index.ts'
import { tcpEndpoints } from '../../../config/port-conflicts.ts'
import { readAddresses } from '../../../data-dir/address-book.ts'
import { findHolder } from '../../../data-dir/lock.ts'
import { readRecord } from '../../../data-dir/node-record.ts'
import { loadCredentials } from '../../../mqtt/listener/certificates.ts'
import { renewalsDirectory } from '../../../mqtt/listener/stored-renewals.ts'
import { version } from '../../../process/version.ts'
import type { Notice, PortCheck } from '../../../rpc/generated/doctor.ts'
import { probeRpc } from '../../../rpc/grpc/probe.ts'
import { maskConfiguredSecrets } from '../../../runtime/api-tokens.ts'
import { checkDataDirectory, checkFiles, tlsEndpoints } from '../../config/check-files.ts'
import { checkStored } from '../../config/check-stored.ts'
import { type Bundle, bundleOf, encodePart, partBytesMax } from '../bundle.ts'
import { diagnose, healthNotices } from '../diagnose.ts'
import { missingAddressNotices } from '../probes/certificate-addresses.ts'
import { readLogFile } from '../probes/log-file.ts'
import { certificatesOf, hostsOf, platform, resourcesOf } from '../probes/machine.ts'
import { checkPorts } from '../probes/ports.ts'
import { type DoctorReport, type ExaminedNode, warning } from '../report.ts'

const LISTEN_FAILURES: Record<string, (key: string) => string> = {
  EADDRINUSE: (key) => `another process uses it; stop that, or change ${key}.port`,
  EADDRNOTAVAIL: (key) => `this machine does not have that address; change ${key}.host`,
  ENOTFOUND: (key) => `the name cannot be resolved; change ${key}.host`,
}

/**
 * @param why the reason why the node cannot examine itself, if it runs
 * @param health what its readiness probe has returned
 */
export async function examineLocally(
  flags: ConfigFlags,
  why: string,
  health: Health | null,
): Promise<{ report: DoctorReport; bundle: Bundle; isStopped: boolean }> {
  const loaded = inspectFlags(flags)
  const { config, knowsDataDirectory } = loaded
  // An invalid value is replaced by its default, with which probes would fail for the wrong reason.
  const isValid = loaded.problems.length === 0
  if (isValid) maskConfiguredSecrets(config)
  const data = resolve(config.node.data)
  const isStopped = !knowsDataDirectory || findHolder(data) === null
  const warnings = [...loaded.warnings]
  const unusable = knowsDataDirectory ? await checkDataDirectory(data) : []
  const refused =
    isStopped && isValid && unusable.length === 0 ? await checkStored(loaded, launchOf(flags), warnings) : []
  const problems = [
    ...loaded.problems,
    ...unusable,
    ...(refused.length > 0 ? [refused.join('. ')] : []),
    ...(await checkFiles(config, warnings)),
    ...(isStopped && isValid ? await checkListening(config) : []),
  ]
  const state = isStopped
    ? `No node is running on "${data}". Start it, or select another with -c, --data or --api`
    : `Only this node was checked, from its configuration, because ${why}`
  const notices: Notice[] = [
    ...(knowsDataDirectory ? [{ isError: health === null, part: 'process', message: state }] : []),
    ...problems.map((message) => ({ isError: true, part: 'config', message })),
    ...warnings.map((message) => warning(message.includes('.tls.cert: ') ? CERTIFICATE_PART : 'config', message)),
    ...(health === null ? [] : healthNotices(health)),
  ]
  const machine = {
    hosts: hostsOf(config),
    certificates: await certificatesOf(config),
    resources: await resourcesOf(config, { connections: 0, memoryBytes: 0, compactionBytes: 0 }),
  }
  notices.push(...missingAddressNotices(tlsEndpoints(config), machine))
  const ports = isValid ? await probePeers(config, data) : []
  const identity = { name: config.node.name, version: version() }
  const facts = { notices, ports, isMember: health?.ready === true, ...machine }
  const node: ExaminedNode = { id: '', ...identity, address: '', state: 'checked', error: null, clockAheadMs: 0, facts }
  const report = diagnose([node], [], Date.now())
  const stored = knowsDataDirectory && {
    members: readAddresses(data),
    record: readRecord(data),
    log: await readLogFile(data),
  }
  const part = { platform: platform(), ...identity, ...machine, ...maskConfig(loaded), ...stored }
  const bundle = bundleOf(report, {}, [JSON.parse(encodePart(part, partBytesMax(1)))], Date.now())
  return { report, bundle, isStopped }
}

async function probePeers(config: Config, data: string): Promise<PortCheck[]> {
  const { cluster, rpc } = config
  const credentials = await loadCredentials('rpc', { renewals: renewalsDirectory(data), ...rpc.tls }).catch(() => null)
  const tls = credentials && { certificate: credentials.cert, key: credentials.key, authority: credentials.ca! }
  const settings = { cluster: cluster.name, secrets: cluster.secret, tls, encryption: rpc.encryption }
  const addressBook = readAddresses(data)
  // The address book lists a worker as NODE/INDEX. Its ports may have changed since.
  const known = addressBook.filter(({ name, isRemoved }) => !isRemoved && !/\/\d+$/.test(name))
  const clusterId = readRecord(data)?.membership?.cluster?.id ?? null
  const gossip = { clusterName: cluster.name, keyring: await Keyring.derive(cluster.secret), clock: systemClock }
  return await checkPorts({
    cluster,
    clusterId,
    members: known.map(({ id, name, address }) => ({ id, name, address, rpc: null })),
    knownAddresses: known.map(({ address }) => address),
    addressBook,
    probeGossip: (address) => probeGossip(address, { clusterId: clusterId ?? '', ...gossip }),
    probeRpc: (address) => probeRpc({ address, ...settings }),
  })
}

/** Opens and closes each TCP port of the node. A lack of privileges is ignored, because a service may have more. */
async function checkListening(config: Config): Promise<string[]> {
  const problems: string[] = []
  for (const { key, host, port, ipv6Only = false } of tcpEndpoints(config)) {
    const server = createServer((socket) => socket.destroy()).listen({ host, port, ipv6Only })
    await once(server, 'listening').catch(({ code = '' }: NodeJS.ErrnoException) => {
      if (code in LISTEN_FAILURES) problems.push(`Cannot listen on ${host}:${port}: ${LISTEN_FAILURES[code]!(key)}`)
    })
    server.close()
  }
  return problems
}
