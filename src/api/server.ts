import { STATUS_CODES } from 'node:http'
import type { Socket } from 'node:net'
import Fastify, { type FastifyInstance, type FastifyReply, type FastifyRequest } from 'fastify'
import { InvariantError } from '../base/assert.ts'
import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import { coverServer, endIfInvariant } from '../base/net/fault-boundary.ts'
import { PIPELINE_OPTIONS } from '../base/net/http-pipelining.ts'
import { isPromise } from '../base/scheduling/is-promise.ts'
import type { Scheduler } from '../base/scheduling/scheduler.ts'
import type { Clock } from '../base/time/clock.ts'
import type { TenantCheck } from '../rpc/access/api-access.ts'
import type { AuditSink } from '../rpc/access/audit.ts'
import { CallerMemory, type Charge } from '../rpc/access/caller-memory.ts'
import { holderOf } from '../rpc/access/fair-pool.ts'
import { Admission, type AdmittedRequest } from './admission.ts'
import { auditHooks } from './audit.ts'
import { type ApiAuthenticator, checkAllowed } from './auth.ts'
import { Connections } from './connections.ts'
import type { Downloads } from './downloads.ts'
import { checkJsonShape } from './json-body.ts'
import { HttpError, PROBLEM_TYPE, type Problem, problemOf, problemOfError } from './problems.ts'
import type { ApiCaller, ApiRequest, ApiRoute } from './routes.ts'
import type { Streams } from './sse.ts'
import { changesTenant, checkTenantState } from './tenant-check.ts'
import { Validation } from './validation.ts'

/** Maximum length of a URL path parameter. It fits the longest MQTT client id with every byte percent-encoded. */
const PARAM_CHARS_MAX = 3 * 65_535
const HEADER_BYTES_MAX = PARAM_CHARS_MAX + 16_384
const BODY_BYTES_MAX = 65_536
/** A longer response is sent as a buffer. */
const TEXT_CHARS_MAX = 16_384
/** The time for a request's headers to arrive, and for the whole request. */
const HEADERS_MS_MAX = 10_000
const REQUEST_MS_MAX = 60_000

/** Who may call an HTTP API path. The value `anybody` skips authentication. */
type Guard = Pick<ApiRoute, 'path' | 'role' | 'clusterWide' | 'anyTenant'> | 'anybody'

/**
 * Replaces Fastify's schema compilers, so that they are never loaded. {@link Validation} validates requests instead.
 */
const noCompiler = (): never => {
  throw new InvariantError('Routes must be registered with Fastify without schemas')
}

/** Returns the Fastify route options that attach an authorization rule to a path. */
export const guarded = (guard: Guard) => ({ config: { guard } })

export interface TlsFiles {
  cert: Buffer
  key: Buffer
}

/** Creates a server without routes. It authenticates every request and converts errors to problem responses. */
export function createServer(
  callers: ApiAuthenticator,
  tls: TlsFiles | null,
  {
    clock,
    scheduler,
    log,
    filesMax = Infinity,
    tenants,
    memory = new CallerMemory(),
  }: {
    clock: Clock
    scheduler: Scheduler
    log: Logger
    filesMax?: number
    tenants?: TenantCheck
    memory?: CallerMemory
  },
): FastifyInstance {
  const http = {
    maxHeaderSize: HEADER_BYTES_MAX,
    headersTimeout: HEADERS_MS_MAX,
    connectionsCheckingInterval: 1_000,
    ...PIPELINE_OPTIONS,
  }
  const server = Fastify({
    ...(tls === null ? { http } : { https: { ...http, ...tls } }),
    logger: false,
    bodyLimit: BODY_BYTES_MAX,
    requestTimeout: REQUEST_MS_MAX,
    routerOptions: { maxParamLength: PARAM_CHARS_MAX },
    schemaController: { compilersFactory: { buildValidator: noCompiler, buildSerializer: noCompiler } },
    // Close all connections on shutdown, because the keep-alive connections of metrics scrapers would delay it.
    forceCloseConnections: true,
    clientErrorHandler: rejectMalformedRequest,
    frameworkErrors: (error, _request, reply) => void sendProblem(reply, problemOfError(error)!),
  }) as FastifyInstance
  coverServer(server.server, log, { listener: 'api' })
  server.decorateRequest('caller', null)
  server.decorateRequest('admitted', null)
  const connections = new Connections(server.server, filesMax, memory)
  const admission = new Admission(clock, scheduler, memory)
  server.addHook('onRequest', async (request, reply) => {
    if (connections.isFlooding(request.socket)) reply.header('connection', 'close')
    checkConnected(request)
    const { guard } = request.routeOptions.config as { guard?: Guard }
    if (guard === 'anybody') return
    const found = callers.authenticate({
      address: request.ip,
      headers: request.headers,
      httpVersion: request.raw.httpVersion,
    })
    const login = isPromise(found) ? await found : found
    checkConnected(request)
    const { caller } = login
    request.setDecorator<ApiCaller>('caller', caller)
    takeParamsFromQuery(request)
    if (guard !== undefined) checkAllowed(caller, guard, request.params as ApiRequest['params'])
    const { tenant } = request.params as ApiRequest['params']
    const holder = holderOf(caller, tenant)
    connections.charge(request.socket, holder, reply.raw)
    let { grant } = login
    if (tenants !== undefined) {
      const changed = tenant !== undefined && guard && changesTenant(guard, request.method) ? tenant : null
      const catchingUp = caller.tenant === null && changed === null ? null : tenants.catchUp()
      if (catchingUp !== null) await catchingUp
      checkConnected(request)
      grant = checkTenantState(tenants, caller, changed, grant)
    }
    request.setDecorator('admitted', admission.admit(reply.raw, holder, grant, bodyBytesOf(request)))
    connections.inputOf(request.socket)?.handOver()
  })
  server.addHook('onSend', async (request, _reply, payload) => {
    const admitted = request.getDecorator<AdmittedRequest | null>('admitted')
    // A socket keeps a large string and a copy of it until it is sent, but a buffer only once.
    const sent = typeof payload === 'string' && payload.length > TEXT_CHARS_MAX ? Buffer.from(payload) : payload
    const bytes = typeof sent === 'string' || sent instanceof Uint8Array ? sent.length : 0
    if (admitted !== null) admitted.chargeResponse(bytes)
    // The buffers of the routes without a token are shared by all responses.
    else if (typeof payload === 'string') connections.inputOf(request.socket)?.responds(bytes)
    return sent
  })
  server.addHook('onSend', async (_request, reply) => void reply.header('x-content-type-options', 'nosniff'))
  server.setErrorHandler((error, request, reply) => {
    const problem = problemOfError(error)
    if (problem !== null) return sendProblem(reply, problem)
    endIfInvariant(error)
    const path = request.routeOptions.url
    log.error({ err: error, method: request.method, path }, 'HTTP API request failed with an unexpected error')
    return sendProblem(reply, problemOf('INTERNAL', "The request failed with an unexpected error: see the node's log"))
  })
  readBodies(server)
  return server
}

function checkConnected({ socket }: FastifyRequest): void {
  if (socket.destroyed) throw new BrokerError('CANCELLED', 'Request cancelled: the client disconnected')
}

/** What API routes need besides JSON responses: the senders of event streams and downloads, and the audit log. */
interface Responders {
  streams: Streams
  downloads: Downloads
  audit?: AuditSink | undefined
}

/** Registers the routes under `/api/v1`, and the 404 and 405 responses. */
export function addRoutes(server: FastifyInstance, routes: readonly ApiRoute[], responders: Responders): void {
  for (const route of routes) if (route.body !== 'bytes') addRoute(server, route, responders)
  void server.register(async (scope) => {
    scope.removeAllContentTypeParsers()
    scope.addContentTypeParser('*', { parseAs: 'buffer' }, (_request, body, done) => done(null, body))
    for (const route of routes) if (route.body === 'bytes') addRoute(scope, route, responders)
  })
  server.setNotFoundHandler(async ({ method, url }, reply) => {
    const path = url.split('?', 1)[0]!
    const methods = routes.filter((route) => matchesPattern(`/api/v1${route.path}`, path)).map((route) => route.method)
    if (methods.length === 0) {
      return sendProblem(reply, problemOf('NOT_FOUND', `Unknown path "${path.slice(0, 200)}": see /api/docs`))
    }
    reply.header('allow', methods.join(', '))
    throw new HttpError('METHOD_NOT_ALLOWED', `This path does not support ${method}: use ${methods.join(', ')}`)
  })
}

function addRoute(server: FastifyInstance, route: ApiRoute, { streams, downloads, audit }: Responders): void {
  const validation = new Validation(route)
  const parseJson = jsonParserOf(server)
  server.route({
    method: route.method,
    url: `/api/v1${route.path}`,
    ...guarded(route),
    ...(audit && auditHooks(route, audit)),
    ...(route.bodyBytesMax === undefined ? {} : { bodyLimit: route.bodyBytesMax }),
    exposeHeadRoute: 'handle' in route,
    handler: async (request, reply) => {
      const admitted = request.getDecorator<AdmittedRequest>('admitted')
      const { holder, charge, checkpoint } = admitted
      // The response to a change can contain a new secret or token.
      if (route.method !== 'GET') reply.header('cache-control', 'no-store')
      const result = await admitted.run('handle' in route && !route.concurrent, async () => {
        if (typeof request.body === 'string') request.body = await parseJson(request, request.body, charge)
        const apiRequest = await validation.check(toApiRequest(request, admitted))
        if ('handle' in route) return await route.handle(apiRequest)
        if ('download' in route)
          return await downloads.serve(reply, route.concurrent ? null : admitted, checkpoint, () =>
            route.download(apiRequest),
          )
        await streams.serve(reply.raw, holder, (sink) => route.stream(apiRequest, sink))
        return reply.hijack()
      })
      // The request must not wait for the reply, whose promise never settles if the client leaves during a download.
      return 'download' in route ? reply : result
    },
  })
}

/**
 * Lets a request pass a path parameter in the query instead, as in `/sessions/-?client=..`, where `-` is a placeholder.
 * This is needed for the valid names `.` and `..`. Browsers and most HTTP libraries remove them from a path, even if
 * they are percent-encoded.
 */
function takeParamsFromQuery(request: FastifyRequest): void {
  const params = request.params as Record<string, string>
  const query = request.query as Record<string, unknown>
  for (const name of Object.keys(params)) {
    const value = query[name]
    if (params[name] !== '-' || typeof value !== 'string' || value === '') continue
    params[name] = value
    delete query[name]
  }
}

function toApiRequest(
  request: FastifyRequest,
  { holder, charge, grant, checkpoint, signal }: AdmittedRequest,
): ApiRequest {
  return {
    params: request.params as ApiRequest['params'],
    query: request.query,
    body: request.body ?? null,
    caller: request.getDecorator<ApiCaller>('caller'),
    holder,
    charge,
    grant,
    checkpoint,
    signal,
  }
}

/**
 * Accepts only JSON bodies. Web pages can send other content types cross-origin without a CORS preflight. A body stays
 * text until its request's turn, because parsing takes time.
 */
function readBodies(server: FastifyInstance): void {
  // Remove the parameters of the content type. No route reads them, and Fastify refuses malformed ones that clients
  // commonly send, as in `application/json; utf-8`.
  server.addHook('onRequest', ({ raw: { headers } }, _reply, done) => {
    const type = headers['content-type']
    if (type?.includes(';')) headers['content-type'] = type.slice(0, type.indexOf(';'))
    done()
  })
  server.removeAllContentTypeParsers()
  // Accept an empty body, because many clients set the content type even when they send none.
  server.addContentTypeParser('application/json', { parseAs: 'string' }, (_request, body, done) =>
    done(null, body || null),
  )
}

function jsonParserOf(
  server: FastifyInstance,
): (request: FastifyRequest, text: string, charge: Charge) => Promise<unknown> {
  const parse = server.getDefaultJsonParser('error', 'error')
  return (request, text, charge) =>
    new Promise((resolve, reject) => {
      // A chunked body was charged as the largest that its route accepts.
      charge.add(checkJsonShape(text) + Buffer.byteLength(text) - bodyBytesOf(request))
      void parse(request, text, (error, body) => (error === null ? resolve(body) : reject(error)))
    })
}

/** Returns the most bytes that the request's body can occupy. */
function bodyBytesOf({ headers, routeOptions: { bodyLimit = BODY_BYTES_MAX } }: FastifyRequest): number {
  const unknown = headers['transfer-encoding'] === undefined ? 0 : bodyLimit
  return Math.min(Number(headers['content-length'] ?? unknown), bodyLimit)
}

function sendProblem(reply: FastifyReply, problem: Problem): FastifyReply {
  const { status } = problem
  if (status === 401) reply.header('www-authenticate', 'Bearer')
  if (status === 429 || status === 503) reply.header('retry-after', '1')
  return reply.code(status).type(PROBLEM_TYPE).send(problem)
}

/** Responds to a request that is malformed, too slow, or has oversized headers. */
function rejectMalformedRequest({ code }: Error & { code?: string }, socket: Socket): void {
  // Browsers open connections in advance. One that timed out unused gets no response, because the browser would read
  // that as the response to its next request.
  if (!socket.writable || socket.bytesRead === 0) return void socket.destroy()
  const tooLarge = code === 'HPE_HEADER_OVERFLOW'
  const problem = tooLarge
    ? problemOf('HEADERS_TOO_LARGE', `The URL and headers together must not exceed ${HEADER_BYTES_MAX} bytes`)
    : problemOf('INVALID_ARGUMENT', 'The request is not valid HTTP, or was sent too slowly')
  const body = JSON.stringify(problem)
  const head = [`HTTP/1.1 ${problem.status} ${STATUS_CODES[problem.status]}`, `content-type: ${PROBLEM_TYPE}`]
  socket.end([...head, `content-length: ${Buffer.byteLength(body)}`, 'connection: close', '', body].join('\r\n'))
}

/** Whether a path matches a route pattern. */
function matchesPattern(pattern: string, path: string): boolean {
  const given = path.split('/')
  const parts = pattern.split('/')
  return parts.length === given.length && parts.every((part, i) => part === given[i] || part.startsWith(':'))
}
