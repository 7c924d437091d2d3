import { validateTenant } from '../auth/identity.ts'
import { BrokerError } from '../base/errors.ts'
import type { MetricSource } from '../base/metrics.ts'
import { CERTIFICATE_PART, type HealthReason } from '../cluster/health.ts'
import { identityOf, rpcAddressOf } from '../cluster/member-metadata.ts'
import { isTooOld } from '../cluster/oldest-peer.ts'
import type { UnderlayNotice, UnderlayPort } from '../cluster/underlay/index.ts'
import { requiresGrpcTls } from '../config/authentication-keys.ts'
import type { Config } from '../config/index.ts'
import { CertificateReloader, type CertificatesInUse } from '../mqtt/listener/certificate-reloader.ts'
import type { Credentials } from '../mqtt/listener/certificates.ts'
import type { ProbeOptions, ProbeResult } from '../rpc/grpc/probe.ts'
import { type Peers, type Rpc, type RpcOptions, startRpc, type TlsOptions } from '../rpc/index.ts'
import { rateLimitedLogger } from '../telemetry/rate-limited-logger.ts'

const REQUEST_MARGIN_BYTES = 2 * 1024 * 1024

type RpcParts = Omit<RpcOptions, 'cluster' | 'host' | 'port' | 'secrets' | 'tls' | 'encryption'> & {
  /** Interval between checks for changed certificate files. Default 10 s. */
  certificateCheckMs?: number
  certificatesInUse?: CertificatesInUse | undefined
}

/** The node's RPC server, together with the metrics of its TLS certificates. */
export interface NodeRpc extends Rpc, MetricSource {
  /**
   * Uses `files` as the RPC port's TLS certificates from now on, and loads them if they have changed. Resolves with
   * true if they were loaded.
   */
  refreshCertificates(files: Config['rpc']['tls']): Promise<boolean>
  /** Reports certificates with which the node could not open new links, now or after a restart. */
  health(): HealthReason[]
  /** Tests an RPC address with this node's credentials. */
  probe(target: Pick<ProbeOptions, 'address' | 'member' | 'timeoutMs'>): Promise<ProbeResult>
}

/**
 * Opens the configured port for RPC between nodes. Its TLS certificates (`rpc.tls`) are reloaded whenever their files
 * change.
 */
export async function openRpc(config: Config, parts: RpcParts): Promise<NodeRpc> {
  const { host, port, tls: files, encryption } = config.rpc
  const { clock, log, certificateCheckMs: everyMs, certificatesInUse: inUse } = parts
  const reloading = { endpoint: 'rpc', files, clock, logger: log, everyMs, inUse, isMutual: true }
  const certificates = files.ca === null ? null : await CertificateReloader.open(reloading)
  const rpc = await startRpc({
    ...parts,
    cluster: config.cluster.name,
    host,
    port,
    secrets: config.cluster.secret,
    tokensNeedTls: requiresGrpcTls(config),
    validateTenant,
    // A message that is published over HTTP may be passed to another node by RPC, so it must fit in one RPC request.
    // Its HTTP body is less than twice the maximum MQTT packet size.
    requestBytesMax: 2 * config.mqtt.limits.packetBytesMax + REQUEST_MARGIN_BYTES,
    tls: certificates && tlsOptionsOf(certificates.current),
    encryption,
    handshakeLog: rateLimitedLogger(log, clock),
  }).catch((error: unknown) => {
    throw listenFailure(host, port, error)
  })
  certificates?.watch((credentials) => rpc.useTls(tlsOptionsOf(credentials)))
  return {
    ...rpc,
    collect: (sink) => certificates?.collect(sink),
    health() {
      const message = certificates?.problem ?? null
      return message === null ? [] : [{ part: CERTIFICATE_PART, message }]
    },
    async probe(target) {
      const { probeRpc } = await import('../rpc/grpc/probe.ts')
      const tls = certificates && tlsOptionsOf(certificates.current)
      return await probeRpc({
        cluster: config.cluster.name,
        secrets: config.cluster.secret,
        tls,
        encryption,
        ...target,
      })
    },
    refreshCertificates: async (renewed) => (await certificates?.refresh(renewed)) ?? false,
    close() {
      certificates?.stop()
      rpc.close()
    },
  }
}

/**
 * Keeps the RPC peers in sync with gossip membership, and makes SWIM probe a node whose RPC link breaks. Returns a
 * function that stops both.
 */
export function syncPeersWithMembership(underlay: UnderlayPort, peers: Peers): () => void {
  for (const host of underlay.members()) applyNotice(peers, { type: 'joined', host })
  const ends = [
    underlay.on((notice) => applyNotice(peers, notice)),
    peers.watchLinks((node, _kind, state) => {
      if (state === 'waiting') underlay.probeNext(node)
    }),
  ]
  return () => {
    for (const end of ends) end()
  }
}

/**
 * Watches gossip for nodes that have died, left or restarted, and immediately fails the pending gRPC calls to them.
 * Also closes the connections to a node that now announces another protection. Returns a function that stops watching.
 */
export function disconnectLostMembers(
  underlay: UnderlayPort,
  rpc: Pick<Rpc, 'disconnect' | 'closeOutdated'>,
): () => void {
  return underlay.on((notice) => {
    if ('host' in notice) rpc.closeOutdated(notice.host.id)
    switch (notice.type) {
      case 'dead':
      case 'left':
      case 'forgotten':
      case 'restarted':
        rpc.disconnect(notice.host.id)
    }
  })
}

function applyNotice(peers: Peers, notice: UnderlayNotice): void {
  switch (notice.type) {
    case 'joined':
    case 'alive':
    case 'restarted':
    case 'changed': {
      const { id: node, state } = notice.host
      const address = rpcAddressOf(notice.host)
      if (state === 'left') return
      if (isTooOld(identityOf(notice.host).version)) return peers.refuse(node)
      if (address !== null) peers.join({ node, address })
      if (notice.type === 'restarted') peers.restarted(node, notice.previous.incarnation)
      if (state === 'alive') peers.alive(node)
      return
    }
    case 'left':
    case 'forgotten':
      peers.forget(notice.host.id)
  }
}

function tlsOptionsOf({ cert, key, ca }: Credentials): TlsOptions {
  return { certificate: cert, key, authority: ca! }
}

function listenFailure(host: string, port: number, error: unknown): unknown {
  const { code } = ((error as Error).cause ?? error) as NodeJS.ErrnoException
  if (code !== 'EADDRINUSE') return error
  const message = `Cannot listen on ${host}:${port} (rpc): the address is already in use; stop what listens there, or change rpc.port`
  return new BrokerError('UNAVAILABLE', message, { cause: error })
}
