import { performance } from 'node:perf_hooks'
import type { Logger } from '../base/logging.ts'
import { sleep } from '../base/time/clock.ts'
import type { NodeId } from '../domain/ids.ts'
import type { ApiToken, ProviderTokens, StoredTokens, TenantCheck } from './access/api-access.ts'
import type { AuditSink } from './access/audit.ts'
import { CallerMemory } from './access/caller-memory.ts'
import type { Peers } from './contract.ts'
import { openAuthenticator, secretAuthenticator } from './grpc/authenticator.ts'
import type { ServerCertificate, TlsOptions } from './grpc/credentials.ts'
import type { DialerOptions } from './grpc/dialer.ts'
import { type Authenticator, LINK_OPTIONS } from './link/core/index.ts'
import type { LinkTransport } from './link/transport.ts'
import type { PeersOptions } from './peers/context.ts'
import { LinkedPeers } from './peers/peers.ts'
import { type Protection, protectionsOf } from './protection.ts'
import type { Handler, Method } from './services/method.ts'
import type { ServiceTransport } from './services/transport.ts'

export interface RpcOptions
  extends DialerOptions,
    Pick<
      PeersOptions,
      'cluster' | 'node' | 'incarnation' | 'clock' | 'clusterClock' | 'random' | 'log' | 'hasStopped'
    > {
  host: string
  /** The RPC port to listen on. 0 picks a free port. */
  port: number
  /**
   * The shared secrets with which nodes authenticate each other. This node signs with the first one, and accepts a
   * peer's signature made with any of them. If the list is empty, peers are authenticated only by their TLS
   * certificate, if at all.
   */
  secrets: readonly string[]
  /** A rate-limited logger for failed TLS handshakes. Default: they are not logged. */
  handshakeLog?: Logger
  /** The API tokens that may call the gRPC services defined in proto/. Default: none. */
  tokens?: readonly ApiToken[]
  /** If true, a call from another host is refused if its token has arrived in clear text. */
  tokensNeedTls?: boolean
  /** Maximum size of a request to one of the gRPC services defined in proto/. Default: 4 MiB. */
  requestBytesMax?: number
  /** Is charged for all callers but the cluster's nodes. Default: unlimited. */
  memory?: CallerMemory
  /** Throws INVALID_ARGUMENT if the tenant in an operator's request is not a valid name. */
  validateTenant?: (tenant: string) => void
}

/** A node's RPC endpoint: its listener and its links to other nodes. */
export interface Rpc {
  readonly peers: Peers
  readonly port: number
  /** What this node accepts on its RPC port, to be announced in gossip. */
  readonly protections: readonly Protection[]
  /** Sends calls to the gRPC services of other nodes. */
  readonly transport: ServiceTransport
  /** Serves a method of a gRPC service on the RPC port. */
  expose(method: Method, handler: Handler): void
  /** Refuses further calls to this node's gRPC services, and ends their open streams. */
  stopServices(): void
  /** Closes the connection to the gRPC services of `node`, and fails the calls in flight to it. */
  disconnect(node: NodeId): void
  /** Closes the connections to `node` whose protection no longer matches what it announces. Links then reconnect. */
  closeOutdated(node: NodeId): void
  /** Sets whether the gRPC health service reports this node as serving. Initially it does not. */
  setServing(serving: boolean): void
  /** Replaces the certificates for new connections in both directions. Open links stay open. */
  useTls(tls: TlsOptions): void
  /** Sets the certificate that gRPC clients get on a port without `rpc.tls`. */
  useApiCertificate(certificate: ServerCertificate): void
  /** Replaces the configured API tokens, for new calls. */
  setTokens(tokens: readonly ApiToken[]): void
  /**
   * Makes the gRPC services accept the API tokens that are stored in the cluster, in addition to the configured ones.
   */
  useStoredTokens(tokens: StoredTokens): void
  /** Makes the gRPC services accept the tokens of an OpenID provider. */
  useProviderTokens(tokens: ProviderTokens): void
  /** Makes the gRPC services check the states of tenants. */
  useTenants(tenants: TenantCheck): void
  /** Reports operators' calls to the audit log. */
  useAudit(audit: AuditSink): void
  /** Rejects new calls, and waits up to `msMax` for those in flight. */
  drain(msMax: number): Promise<void>
  close(): void
}

/** The gRPC services that are always served, with their files in proto/. */
export const BASE_SERVICES: ReadonlyMap<string, string> = new Map([
  ['flockmq.link.v1.Link', 'flockmq/link.proto'],
  ['grpc.health.v1.Health', 'grpc/health/v1/health.proto'],
  ['grpc.reflection.v1.ServerReflection', 'grpc/reflection/v1/reflection.proto'],
])
const REQUEST_BYTES_MAX = 4 * 1024 * 1024
const DRAIN_STEP_MS = 10

type OwnPeersOptions = Partial<PeersOptions> & Pick<RpcOptions, keyof RpcOptions & keyof PeersOptions>

export function createPeers(
  options: OwnPeersOptions,
  authenticator: Authenticator,
  transport: LinkTransport,
): LinkedPeers {
  return new LinkedPeers({
    authenticator,
    transport,
    defer: setImmediate,
    busyMs: () => performance.eventLoopUtilization().active,
    links: LINK_OPTIONS,
    pendingMax: 100_000,
    streamsMax: 64,
    unauthenticatedMax: 256,
    sessionsMax: 1_024,
    ...options,
  })
}

/** Opens the RPC port. The gRPC modules are imported lazily here, so that CLI commands do not load them. */
export async function startRpc(options: RpcOptions): Promise<Rpc> {
  const grpc = await import('./grpc/index.ts')
  const { secrets, tls, encryption, clock, log } = options
  const dialer = new grpc.Dialer(options)
  const authenticator = secrets.length > 0 ? secretAuthenticator(secrets) : openAuthenticator
  const peers = createPeers(options, authenticator, new grpc.GrpcTransport(dialer))
  const { host, port, cluster, node, tokens = [], requestBytesMax = REQUEST_BYTES_MAX } = options
  const { memory = new CallerMemory(), validateTenant } = options
  const identity = { cluster, node, authenticator }
  const callers = new grpc.CallAuthenticator({ ...options, identity, tokens })
  const gateway = new grpc.ServiceGateway({ callers, clock, log, requestBytesMax, memory, validateTenant })
  const connections = new grpc.ServiceConnections(identity, dialer, clock)
  const served = new Map(BASE_SERVICES)
  const health = new grpc.HealthService(() => [...served.keys()])
  const server = await grpc.GrpcServer.listen({
    host,
    port,
    tls,
    secrets,
    encryption,
    log,
    handshakeLog: options.handshakeLog,
    accept: (wire) => peers.accept(wire),
    methods: new Map([
      [grpc.HEALTH, health.methods],
      [grpc.REFLECTION, grpc.reflectionMethods(() => served)],
    ]),
    router: gateway,
    memory,
    connectionsMax: 2_048,
    unauthenticatedMax: 1_024,
  }).catch((error: unknown) => {
    peers.close()
    connections.close()
    gateway.close()
    throw error
  })
  return {
    peers,
    port: server.port,
    protections: protectionsOf(options),
    transport: connections,
    expose(method, handler) {
      served.set(method.service, method.file)
      gateway.expose(method, handler)
    },
    stopServices: () => gateway.stop(),
    disconnect: (peer) => connections.disconnect(peer),
    closeOutdated: (peer) => dialer.closeOutdated(peer),
    setServing: (serving) => {
      gateway.markStarted()
      health.serving = serving
    },
    useApiCertificate: (certificate) => server.useApiCertificate(certificate),
    setTokens: (renewed) => callers.setTokens(renewed),
    useStoredTokens(stored) {
      callers.storedTokens = stored
    },
    useProviderTokens(tokens) {
      callers.providerTokens = tokens
    },
    useTenants(tenants) {
      gateway.tenants = tenants
    },
    useAudit(audit) {
      gateway.audit = audit
    },
    useTls(renewed) {
      server.useTls(renewed)
      dialer.useTls(renewed)
      connections.retireAll()
    },
    async drain(msMax) {
      health.serving = false
      gateway.stop()
      const endMs = clock.monotonic() + msMax
      while (!(peers.drain() && gateway.isIdle) && clock.monotonic() < endMs) {
        await sleep(clock, DRAIN_STEP_MS)
      }
    },
    close() {
      peers.close()
      connections.close()
      gateway.close()
      server.close()
    },
  }
}
