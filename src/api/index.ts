import type { AddressInfo } from 'node:net'
import { isDeepStrictEqual } from 'node:util'
import type { FastifyInstance } from 'fastify'
import type { OidcLogins } from '../auth/oidc/contract.ts'
import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSource } from '../base/metrics.ts'
import { isLoopback } from '../base/net/loopback.ts'
import type { Scheduler } from '../base/scheduling/scheduler.ts'
import type { Clock } from '../base/time/clock.ts'
import type { Health } from '../cluster/health.ts'
import type { CertificatesInUse } from '../mqtt/listener/certificate-reloader.ts'
import type { CertificateState } from '../mqtt/listener/contract.ts'
import type { StoredTokens, TenantCheck } from '../rpc/access/api-access.ts'
import type { AuditSink } from '../rpc/access/audit.ts'
import type { CallerMemory } from '../rpc/access/caller-memory.ts'
import { EventLoopDelay } from '../telemetry/event-loop-delay.ts'
import { MetricReader } from '../telemetry/metric-reader.ts'
import { Exposition } from '../telemetry/prometheus.ts'
import { ApiAuthenticator, type ApiToken } from './auth.ts'
import { addConsole } from './console.ts'
import { docsPage, PAGE_POLICY } from './docs-page.ts'
import { Downloads } from './downloads.ts'
import { openApi } from './openapi.ts'
import type { ApiRoute } from './routes.ts'
import { addRoutes, createServer, guarded, type TlsFiles } from './server.ts'
import { addSignIn } from './sign-in.ts'
import { Streams } from './sse.ts'
import { openTls } from './tls.ts'
import { loadCompilers } from './validation.ts'

export type { ApiToken } from './auth.ts'
export type { ApiRequest, ApiRoute, Schema } from './routes.ts'
export type { EventSink } from './sse.ts'

export interface ApiOptions {
  host: string
  /** The TCP port of the HTTP API. 0 picks a free port. */
  port: number
  /**
   * The accepted bearer tokens. If there are none, requests are not authenticated, which the configuration allows only
   * on a loopback address.
   */
  tokens: readonly ApiToken[]
  /** The tokens that are stored in the cluster. Default: none. */
  storedTokens?: StoredTokens
  /** The sign-in and the tokens of an OpenID provider. Default: none. */
  oidc?: OidcLogins | undefined
  /** The states of tenants. By default, all are active. */
  tenants?: TenantCheck
  /** Paths of the PEM files with the HTTPS certificate and key. If both are null, the server speaks plain HTTP. */
  tls: { cert: string | null; key: string | null }
  /** Receives the HTTPS certificate and its key at the start, and after each change. */
  onCertificate?: (certificate: TlsFiles) => void
  certificatesInUse?: CertificatesInUse | undefined
  /** If true, the HTTP server serves only the health probes and metrics, and rejects everything under /api. */
  probesOnly?: boolean
  /** The process's open file limit, which bounds the server's connections. Default: unlimited. */
  filesMax?: number
  /** Default: unlimited. */
  memory?: CallerMemory
  clock: Clock
  scheduler: Scheduler
  log: Logger
  /** A rate-limited logger for failed TLS handshakes. Default: `log`. */
  handshakeLog?: Logger
  health(): Health
  /** The handlers of the HTTP routes under /api/v1. */
  routes: readonly ApiRoute[]
  /** Receives the calls that belong in the audit log. */
  audit?: AuditSink
  metrics: readonly MetricSource[]
}

export interface Api {
  /** The base URL, such as `http://127.0.0.1:8091`. */
  address: string
  /** Metrics of the HTTPS certificate, which the caller adds to the node's metrics; null without TLS. */
  metrics: CertificateState | null
  /** Returns the response of `/metrics`. */
  scrape(): Promise<Buffer>
  /**
   * Replaces the configured tokens. If a caller loses access, its downloads are aborted, and all event streams end and
   * must authenticate again.
   */
  setTokens(tokens: readonly ApiToken[]): void
  /** Switches to these certificate files, and loads them if they have changed. Resolves with true if it loaded them. */
  refreshCertificates(files: ApiOptions['tls']): Promise<boolean>
  stop(): Promise<void>
}

const TOKEN_CHARS_MIN = 16
/**
 * Delay after start-up before the request validation library is imported. Waiting for the first request is unsafe,
 * because an upgrade may have replaced the installed files by then.
 */
const LOAD_MS = 1_000

/** Starts the node's HTTP server: health and readiness probes, metrics, and the given routes. */
export async function startApi(options: ApiOptions): Promise<Api> {
  const { clock, log, tokens, host, port } = options
  warnOfExposure(options)
  const delay = new EventLoopDelay()
  const streams = new Streams(clock, options.memory)
  const tls = await openTls(options)
  const authenticator = new ApiAuthenticator(tokens, clock, log, options.storedTokens, options.oidc)
  let configured = tokens
  const server = createServer(authenticator, tls?.credentials ?? null, options)
  const exposition = new Exposition(new MetricReader([delay, streams, ...options.metrics], log, options.scheduler))
  addProbes(server, options, exposition)
  if (options.probesOnly)
    for (const path of ['/api/*', '/', '/console', '/console/*']) server.all(path, guarded('anybody'), refuseApi)
  else {
    addRoutes(server, options.routes, { streams, downloads: new Downloads(log), audit: options.audit })
    addDocs(server, options.routes)
    addConsole(server, options.routes)
    addSignIn(server, options.oidc, options.audit)
  }
  try {
    await server.listen({ host, port, exclusive: true })
  } catch (error) {
    await server.close()
    throw listenFailure(options, error)
  }
  delay.start()
  const endTls = tls?.watch(server.server)
  const cancelLoading = clock.after(LOAD_MS, () => void loadCompilers().catch(() => {}))
  return {
    address: formatAddress(tls === null ? 'http' : 'https', server.server.address() as AddressInfo),
    metrics: tls?.metrics ?? null,
    scrape: () => exposition.render(),
    setTokens: (next) => {
      if (revokesAccess(configured, next)) streams.endAll()
      configured = next
      authenticator.setTokens(next)
      warnOfExposure({ ...options, tokens: next })
    },
    refreshCertificates: async (files) => (await tls?.refresh(files)) ?? false,
    stop: async () => {
      cancelLoading()
      delay.stop()
      streams.stop()
      endTls?.()
      await server.close()
    },
  }
}

/**
 * True if changing the API tokens from `before` to `after` may take access away from a caller. That is the case if a
 * token was removed or changed. Adding the first token also counts, because it ends unauthenticated access.
 */
function revokesAccess(before: readonly ApiToken[], after: readonly ApiToken[]): boolean {
  if (before.length === 0) return after.length > 0
  return before.some((token) => !after.some((other) => isDeepStrictEqual(token, other)))
}

function refuseApi(): never {
  throw new BrokerError(
    'NOT_FOUND',
    'This node does not serve the API because its node.roles lacks "api": send the request to another node',
  )
}

/** Warns if a non-loopback listener accepts tokens in clear text, or if a token is short. */
function warnOfExposure({ host, tls, tokens, log }: ApiOptions): void {
  if (isLoopback(host)) return
  if (tls.cert === null) {
    log.warn({ host }, 'HTTP API accepts tokens without TLS: set api.tls, or expose it only through a TLS proxy')
  }
  for (const { name, token } of tokens) {
    if (token.length >= TOKEN_CHARS_MIN) continue
    log.warn({ name }, 'HTTP API token is short enough to guess: generate one with `openssl rand -hex 24`')
  }
}

function addProbes(server: FastifyInstance, { health }: ApiOptions, exposition: Exposition): void {
  // The health and readiness probes are unauthenticated, because load balancers and supervisors have no token.
  server.get('/healthz', guarded('anybody'), () => ({ status: 'ok' }))
  server.get('/readyz', guarded('anybody'), ({ query }, reply) => {
    const current = health()
    // While draining, the readiness probe responds 404 if the query asks for it (`draining=404`). That is the only
    // status on which HAProxy (`disable-on-404`) stops sending new clients but keeps existing connections open.
    const keepsClients = current.draining === true && (query as { draining?: unknown }).draining === '404'
    return reply.code(current.ready ? 200 : keepsClients ? 404 : 503).send(current)
  })
  server.get('/metrics', guarded({ path: '/metrics', role: 'read' }), async (_request, reply) => {
    return reply.type(exposition.contentType).send(await exposition.render())
  })
}

/** The documentation is unauthenticated: browsers send no token, and it reveals nothing about this cluster. */
function addDocs(server: FastifyInstance, routes: readonly ApiRoute[]): void {
  server.get('/api/docs', guarded('anybody'), ({ protocol, host }, reply) => {
    return reply
      .headers({ 'content-security-policy': PAGE_POLICY })
      .type('text/html; charset=utf-8')
      .send(docsPage(routes, `${protocol}://${host}`))
  })
  // All responses share one buffer, so clients that do not read theirs hold no memory.
  let document: Buffer | undefined
  server.get('/api/docs/openapi.json', guarded('anybody'), (_request, reply) => {
    document ??= Buffer.from(JSON.stringify(openApi(routes)))
    return reply.type('application/json; charset=utf-8').send(document)
  })
}

function listenFailure({ host, port }: ApiOptions, error: unknown): BrokerError {
  const code = (error as NodeJS.ErrnoException).code
  const reason = code === 'EADDRINUSE' ? 'another process uses it' : (error as Error).message
  const message = `Cannot listen on ${host}:${port} (api): ${reason}; change api.host or api.port`
  return new BrokerError('UNAVAILABLE', message, { cause: error })
}

function formatAddress(scheme: string, { address, family, port }: AddressInfo): string {
  return `${scheme}://${family === 'IPv6' ? `[${address}]` : address}:${port}`
}
