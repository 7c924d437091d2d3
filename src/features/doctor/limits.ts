/** Rates a node's resources and certificates. A limit that is already reached is a health reason of the node. */
import { describeEnd, noticeMsOf } from '../../mqtt/listener/certificate-expiry.ts'
import type { CertificateFacts, NodeFacts, Notice, Resources } from '../../rpc/generated/doctor.ts'
import { type ExaminedNode, listed, warning } from './report.ts'

/** An open file limit below this is low, unless `connectionsMax` is lower still. */
const FILES_LOW = 10_000
/** The share of a limit from which its use is reported. */
const USED_SHARE = 0.9
const MIB = 1024 * 1024

export function resourceNotices(resources: Resources): Notice[] {
  const { filesMax, connections, connectionsMax, connectionsFitting, cores, workers } = resources
  const { memoryBytes, processBytesMax, memoryBytesMax, diskFreeBytes, diskReserveBytes } = resources
  const notices: Notice[] = []
  const warn = (part: string, message: string) => notices.push(warning(part, message))
  const size = (bytes: number) => `${Math.round(bytes / MIB)} MiB`

  const isBusy = connections > USED_SHARE * connectionsFitting
  if (connectionsFitting < connectionsMax && (isBusy || filesMax < Math.min(connectionsMax, FILES_LOW))) {
    warn(
      'files',
      `The open file limit of ${filesMax} allows only ${connectionsFitting} connections: raise it (ulimit -n, LimitNOFILE)`,
    )
  } else if (isBusy) {
    warn(
      'connections',
      `${connections} of ${connectionsMax} connections are in use: raise mqtt.limits.connectionsMax, or add nodes`,
    )
  }
  if (processBytesMax > memoryBytesMax) {
    warn(
      'memory',
      `mqtt.limits.processBytesMax exceeds the memory limit of ${size(memoryBytesMax)}, so the node is killed before it refuses clients: lower it`,
    )
  } else if (memoryBytes > USED_SHARE * processBytesMax) {
    warn(
      'memory',
      `${size(memoryBytes)} are in use, and connections are refused from ${size(processBytesMax)} (mqtt.limits.processBytesMax): add memory or nodes`,
    )
  }
  if (diskFreeBytes < 2 * diskReserveBytes) {
    warn(
      'disk',
      `${size(diskFreeBytes)} are free, and writes are rejected below ${size(diskReserveBytes)}: free some space, or enlarge the disk`,
    )
  }
  if (cores < 1) {
    warn('cpu', `A CPU quota of ${Number(cores.toFixed(2))} cores pauses the node under load: allow at least 1 core`)
  } else if (workers > Math.ceil(cores)) {
    warn('cpu', `${workers} workers share ${Number(cores.toFixed(2))} cores: lower node.workers, or allow more cores`)
  }
  return notices
}

export function certificateNotices(facts: NodeFacts, nodes: readonly ExaminedNode[], nowMs: number): Notice[] {
  const problems = facts.certificates.flatMap((certificate) => {
    const { endpoint, names } = certificate
    const found: [key: string, problem: string][] = []
    // A certificate that names no node at all is that of a load balancer.
    if (!namesHost(certificate, facts) && nodes.some((other) => other.facts && namesHost(certificate, other.facts))) {
      found.push([
        'cert',
        `the certificate is for another node (${listed(names)}), so clients that connect directly reject it: issue one for this host`,
      ])
    }
    return found.map(([key, problem]) => `${endpoint}.tls.${key}: ${problem}`)
  })
  return [...expiryNotices(facts, nowMs), ...problems.map((message) => warning('certificate', message))]
}

/** Covers a node that is stopped. Any other reports these ends itself, as health reasons. */
function expiryNotices({ certificates, notices }: NodeFacts, nowMs: number): Notice[] {
  return certificates.flatMap(({ endpoint, lifetimeMs, expiresMs, caExpiresMs }) => {
    if (notices.some(({ isError, message }) => isError && message.startsWith(`${endpoint}.tls.`))) return []
    const problems: string[] = []
    if (nowMs > noticeMsOf({ startMs: expiresMs - lifetimeMs, endMs: expiresMs })) {
      problems.push(`cert: the certificate ${describeEnd(expiresMs, nowMs)}: renew it`)
    }
    if (caExpiresMs > 0 && caExpiresMs <= nowMs) {
      problems.push(
        `ca: a CA certificate ${describeEnd(caExpiresMs, nowMs)}: replace it, and the certificates that it has issued`,
      )
    }
    return problems.map((problem) => ({ isError: true, part: 'certificate', message: `${endpoint}.tls.${problem}` }))
  })
}

/** A machine often knows only the first label of its name. */
export function namesHost({ names }: CertificateFacts, { hosts }: Pick<NodeFacts, 'hosts'>): boolean {
  return names.some((name) => name.startsWith('*.') || hosts.some((host) => `${name}.`.startsWith(`${host}.`)))
}
