import type { AddressInfo } from 'node:net'
import type { FastifyInstance } from 'fastify'
import type { Clock } from '../base/clock.ts'
import { BrokerError } from '../base/errors.ts'
import type { Health } from '../base/health.ts'
import { isLoopback } from '../base/io/loopback.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSource } from '../base/metrics.ts'
import { EventLoopDelay } from '../telemetry/event-loop-delay.ts'
import { MetricReader } from '../telemetry/metric-reader.ts'
import { Exposition } from '../telemetry/prometheus.ts'
import { type ApiToken, Callers } from './auth.ts'
import { docsPage, PAGE_POLICY } from './docs-page.ts'
import { openApi } from './openapi.ts'
import type { ApiRoute } from './routes.ts'
import { addRoutes, createServer, guarded } from './server.ts'
import { Streams } from './sse.ts'
import { openTls } from './tls.ts'
import { loadCompilers } from './validation.ts'

export type { ApiToken } from './auth.ts'
export type { ApiRequest, ApiRoute, Schema } from './routes.ts'
export type { EventSink } from './sse.ts'

export interface ApiOptions {
  host: string
  /** 0 takes any free one. */
  port: number
  /** None = open to whoever reaches the address; the configuration allows that on loopback only. */
  tokens: readonly ApiToken[]
  /** Paths of PEM files; null, null: HTTP. */
  tls: { cert: string | null; key: string | null }
  /** True: health and figures alone; what is below /api is refused. */
  probesOnly?: boolean
  clock: Clock
  log: Logger
  /** A rate-limited logger for failed TLS handshakes. Default: `log`. */
  handshakeLog?: Logger
  health(): Health
  /** What there is below /api/v1. */
  routes: readonly ApiRoute[]
  metrics: readonly MetricSource[]
}

export interface Api {
  /** Such as `http://127.0.0.1:8091`. */
  address: string
  /** Certificate metrics, for the caller to add to the node's; null without TLS. */
  metrics: MetricSource | null
  stop(): Promise<void>
}

const TOKEN_CHARS_MIN = 16
/** After the start, all code is loaded: the files may be those of the next version by the time of the first request. */
const LOAD_MS = 1_000

/** The HTTP side of a node: health, readiness, metrics, and the routes that it is given. */
export async function startApi(options: ApiOptions): Promise<Api> {
  const { clock, log, tokens, host, port } = options
  warnOfExposure(options)
  const delay = new EventLoopDelay()
  const streams = new Streams(clock)
  const tls = await openTls(options)
  const server = createServer(new Callers(tokens, clock, log), tls?.credentials ?? null, log)
  addProbes(server, options, new Exposition(new MetricReader([delay, streams, ...options.metrics], log)))
  if (options.probesOnly) server.all('/api/*', guarded('anybody'), refuseApi)
  else {
    addRoutes(server, options.routes, streams)
    addDocs(server, options.routes)
  }
  try {
    await server.listen({ host, port })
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
    stop: async () => {
      cancelLoading()
      delay.stop()
      streams.stop()
      endTls?.()
      await server.close()
    },
  }
}

function refuseApi(): never {
  throw new BrokerError('NOT_FOUND', 'node.roles of this node is without "api": ask another node of the cluster')
}

/** Tokens are as good as what they protect, and are sent with each request. */
function warnOfExposure({ host, tls, tokens, log }: ApiOptions): void {
  if (isLoopback(host)) return
  if (tls.cert === null) {
    log.warn({ host }, 'The HTTP API takes tokens without TLS: set api.tls, or let only a proxy that has TLS reach it')
  }
  for (const { name, token } of tokens) {
    if (token.length >= TOKEN_CHARS_MIN) continue
    log.warn({ name }, 'A token of the HTTP API is short enough to be guessed: take one of `openssl rand -hex 24`')
  }
}

function addProbes(server: FastifyInstance, { health }: ApiOptions, exposition: Exposition): void {
  // Load balancers and supervisors hold no token.
  server.get('/healthz', guarded('anybody'), () => ({ status: 'ok' }))
  server.get('/readyz', guarded('anybody'), ({ query }, reply) => {
    const current = health()
    // HAProxy's `disable-on-404` keeps a server's connections open on 404, and on no other status.
    const keepsClients = current.draining === true && (query as { draining?: unknown }).draining === '404'
    return reply.code(current.ready ? 200 : keepsClients ? 404 : 503).send(current)
  })
  server.get('/metrics', guarded({ path: '/metrics', role: 'read' }), async (_request, reply) => {
    return reply.type(exposition.contentType).send(await exposition.render())
  })
}

/** Open to everybody: a browser sends no token, and it says nothing of this cluster. */
function addDocs(server: FastifyInstance, routes: readonly ApiRoute[]): void {
  server.get('/api/docs', guarded('anybody'), ({ protocol, host }, reply) => {
    return reply
      .headers({ 'content-security-policy': PAGE_POLICY })
      .type('text/html; charset=utf-8')
      .send(docsPage(routes, `${protocol}://${host}`))
  })
  server.get('/api/docs/openapi.json', guarded('anybody'), () => openApi(routes))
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
