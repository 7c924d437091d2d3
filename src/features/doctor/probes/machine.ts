/** The facts about this machine and its files, which a running node and the CLI collect alike. */
import { X509Certificate } from 'node:crypto'
import { statfs } from 'node:fs/promises'
import { availableParallelism, hostname, loadavg, networkInterfaces, release, totalmem } from 'node:os'
import { isLoopback } from '../../../base/net/loopback.ts'
import { normalIp, parseEndpoint } from '../../../cluster/underlay/shell/addresses.ts'
import type { Config } from '../../../config/index.ts'
import { diskSpace } from '../../../kv/engine/disk/disk-space.ts'
import { PRESSURE_LIMITS, requiredBytes } from '../../../kv/store/health/admission.ts'
import type { CertificatesInUse } from '../../../mqtt/listener/certificate-reloader.ts'
import { loadCredentials } from '../../../mqtt/listener/certificates.ts'
import { cgroupCoresMax, readOrEmpty } from '../../../process/cgroup.ts'
import { connectionsWithin, openFilesMax } from '../../../process/fd-limit.ts'
import { memoryBytes } from '../../../process/memory-limits.ts'
import type { CertificateFacts, Resources } from '../../../rpc/generated/doctor.ts'
import { tlsEndpoints } from '../../config/check-files.ts'

interface Usage extends Pick<Resources, 'connections' | 'memoryBytes'> {
  /** The disk space that the largest compaction needs. */
  compactionBytes: number
}

export async function resourcesOf({ node, mqtt, store }: Config, usage: Usage): Promise<Resources> {
  const { connectionsMax, processBytesMax } = mqtt.limits
  const filesMax = openFilesMax()
  const stats = store.engine === 'memory' ? null : await statfs(node.data).catch(() => null)
  const disk = stats && diskSpace(stats)
  const { compactionBytes, ...used } = usage
  return {
    filesMax: Number.isFinite(filesMax) ? filesMax : 0,
    connectionsMax,
    connectionsFitting: node.roles.includes('mqtt')
      ? connectionsWithin(filesMax, connectionsMax, node.workers)
      : connectionsMax,
    processBytesMax,
    memoryBytesMax: memoryBytes(),
    diskFreeBytes: disk?.freeBytes ?? 0,
    diskReserveBytes: disk ? requiredBytes({ diskBytes: disk.totalBytes, compactionBytes }, PRESSURE_LIMITS, 0) : 0,
    cores: Math.min(availableParallelism(), cgroupCoresMax(readOrEmpty)),
    workers: node.workers,
    ...used,
  }
}

/** Describes the certificates in use, or else those on disk. Files that do not load are left out. */
export async function certificatesOf(config: Config, inUse?: CertificatesInUse): Promise<CertificateFacts[]> {
  const found: CertificateFacts[] = []
  for (const { endpoint, host, files } of tlsEndpoints(config)) {
    const contents = new Map(inUse?.get(endpoint))
    const credentials = await loadCredentials(endpoint, { ...files, crl: null }, contents).catch(() => null)
    if (credentials === null) continue
    const { subjectAltName = '', validFrom } = new X509Certificate(credentials.cert)
    const names = subjectAltName.match(/(?<=(?:DNS|IP Address):)[^,]+/g) ?? []
    found.push({
      endpoint,
      names: endpoint === 'rpc' || isLoopback(host) ? [] : names.map((name) => normalIp(name.toLowerCase())),
      lifetimeMs: credentials.expiresAtMs - Date.parse(validFrom),
      expiresMs: credentials.chainExpiresAtMs,
      caExpiresMs: credentials.caExpiresAtMs ?? 0,
    })
  }
  return found
}

export function localIps(): string[] {
  return Object.values(networkInterfaces()).flatMap((each = []) => each.map(({ address }) => normalIp(address)))
}

/** Returns the names and addresses by which a client may know this node. */
export function hostsOf({ node, cluster, mqtt }: Config): string[] {
  const advertised = [cluster.advertise, mqtt.rebalance.reference].flatMap(
    (text) => parseEndpoint(text ?? '', 1)?.host ?? [],
  )
  const all = [hostname(), node.name, ...advertised, ...localIps()]
  return all.filter((host) => !isLoopback(host)).map((host) => host.toLowerCase())
}

export function platform(): object {
  const { platform: os, arch, versions } = process
  const { node, openssl } = versions
  return {
    os,
    kernel: release(),
    arch,
    node,
    openssl,
    cores: availableParallelism(),
    memoryBytes: totalmem(),
    load: loadavg(),
  }
}
