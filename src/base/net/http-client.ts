import {
  type ClientRequest,
  type Agent as HttpAgent,
  request as httpRequest,
  type IncomingHttpHeaders,
  type IncomingMessage,
} from 'node:http'
import { request as httpsRequest, type RequestOptions } from 'node:https'
import type { ConnectionOptions } from 'node:tls'
import { BrokerError } from '../errors.ts'
import type { Clock } from '../time/clock.ts'
import { serverNameOf } from './dial.ts'
import { createAgent, type DialingOptions } from './http-agent.ts'
import { basicCredentials, hostOf, portOf, proxyFor } from './http-proxy.ts'
import { InvalidPluginResponse } from './invalid-response.ts'

/** The settings that all HTTP clients of a node share. */
export interface HttpEnvironment {
  userAgent: string
  /** The environment variables that choose a proxy and the trusted CAs. */
  variables: Readonly<Record<string, string | undefined>>
}

export interface HttpClientOptions {
  clock: Clock
  /**
   * The URL to call. A user name and password in the URL are sent as Basic authentication, unless `headers` has
   * `Authorization`.
   */
  url: string
  /** The proxy and User-Agent settings. Default: no proxy, and a User-Agent without a version. */
  environment?: HttpEnvironment | undefined
  /** Extra request headers in wire format, such as `Authorization: Bearer ...`. */
  headers?: readonly string[]
  /** Time limit in ms for an HTTP call, up to the last byte of the response. */
  deadlineMs: number
  /** Maximum concurrent HTTP calls. Each uses one connection, which is kept alive for later calls. */
  connectionsMax: number
  responseBytesMax: number
  /**
   * If a response body exceeds the size limit, truncate it instead of failing the call. This suits callers that only
   * need the HTTP status.
   */
  truncatesResponses?: true
  /** TLS settings for the server of an `https` URL. They do not apply to a proxy. */
  tls?: Pick<
    ConnectionOptions,
    'ca' | 'cert' | 'key' | 'secureContext' | 'rejectUnauthorized' | 'servername' | 'checkServerIdentity'
  >
}

/** Overrides for one HTTP call. They cannot change the server. */
export interface HttpCallOptions {
  /** The HTTP method to use if the request has no body. Default: GET. */
  method?: 'GET' | 'OPTIONS'
  /** Replaces the path and query of the URL. It must start with `/` and be percent-encoded. */
  path?: string
  /** Further request headers, with lower-case names. */
  headers?: Readonly<Record<string, string>>
}

export interface HttpClientResponse {
  status: number
  /**
   * `ok` is 2xx. `rejected` is a 4xx that the same request would get again. `retry` is any other status: 408, 429, 5xx, and
   * redirects, which are never followed.
   */
  outcome: 'ok' | 'rejected' | 'retry'
  /** The response body. Empty for a redirect, whose body often repeats the URL, which may hold secrets. */
  body: string
  /** The delay that `Retry-After` asks for, at most 5 minutes; 0 without the header. */
  retryAfterMs: number
}

const RETRY_AFTER_MS_MAX = 300_000
const FREE_SOCKETS_MAX = 8
const DEFAULT_ENVIRONMENT: HttpEnvironment = { userAgent: 'flockmq', variables: {} }

/** The request function and options with which to reach the URL, either directly or through a proxy. */
interface Route {
  send: (options: RequestOptions) => ClientRequest
  /**
   * The text to put before the request path. A forwarding HTTP proxy needs an absolute URL, so this is then the
   * target's origin.
   */
  pathPrefix?: string
  options: RequestOptions & { agent: HttpAgent; headers: Record<string, string> }
}

/**
 * The client for all outgoing HTTP: key sets, webhooks, connectors and InfluxDB. It calls one server over persistent
 * connections, with limits on time and size. Errors name the host only, because the rest of the URL, the headers and the
 * body may hold secrets.
 */
export class HttpClient {
  readonly #options: HttpClientOptions
  readonly #route: Route
  /** The server's host, followed by the proxy's if one is used. Error messages show this instead of the URL. */
  readonly #name: string
  /** For each HTTP call in flight, a function that aborts the call with an error. */
  readonly #inFlight = new Set<(error: Error) => void>()
  /** The calls that wait for a connection. The agent cannot queue them, because it does not count pending connections. */
  readonly #waiting = new Set<() => void>()

  /** Throws CONFIG_INVALID for an invalid URL, header or proxy variable. */
  constructor(options: HttpClientOptions) {
    // Check the URL first, because the error that `new URL` throws would put the whole URL, including any secrets, into
    // the log.
    if (!URL.canParse(options.url)) {
      const advice = 'check its host and port, and percent-encode special characters in a user name or password'
      throw new BrokerError('CONFIG_INVALID', `The URL of a webhook, JWT key set or InfluxDB is invalid: ${advice}`)
    }
    const url = new URL(options.url)
    const { userAgent, variables } = options.environment ?? DEFAULT_ENVIRONMENT
    const proxy = proxyFor(url, variables)
    this.#options = options
    this.#name = proxy === null ? url.host : `${url.host} through the proxy ${proxy.host}`
    this.#route = routeTo(url, proxy, userAgent, options)
  }

  /**
   * Sends a GET, or a POST if there is a body, and resolves with the server's response whatever its status. Rejects with
   * UNAVAILABLE or TIMEOUT if there is none, and with {@link InvalidPluginResponse} if a successful one is too long.
   */
  call(body: string | Buffer | null, overrides: HttpCallOptions = {}): Promise<HttpClientResponse> {
    const { clock, connectionsMax, deadlineMs } = this.#options
    return new Promise((resolve, reject) => {
      let request: ClientRequest | undefined
      const failure = new AbortController()
      const settle = () => {
        cancel()
        if (!this.#inFlight.delete(fail)) return false
        if (!this.#waiting.delete(send)) this.#sendNext()
        return true
      }
      const fail = (error: Error): void => {
        if (!settle()) return
        reject(isClassified(error) ? error : this.#error('UNAVAILABLE', codeOf(error)))
        request?.destroy()
        failure.abort()
      }
      const send = (): void => {
        try {
          request = this.#open(body, overrides, failure.signal)
        } catch (error) {
          return fail(error as Error)
        }
        const sent = request
        sent.on('error', (error) => {
          // A server may close an idle keep-alive connection just as the client reuses it. Such a reset does not mean
          // that the server failed this request.
          const isStale = sent.reusedSocket && codeOf(error) === 'ECONNRESET' && !hasResponse
          if (isStale && this.#inFlight.has(fail)) send()
          else fail(error)
        })
        // Without this listener, Node.js closes the connection silently, and the call would wait for its deadline.
        sent.on('upgrade', (_response, socket) => {
          socket.destroy()
          fail(this.#error('UNAVAILABLE', 'the server switched to another protocol (status 101)'))
        })
        sent.on('response', (response) => {
          hasResponse = true
          this.#read(response).then((answer) => settle() && resolve(answer), fail)
        })
        sent.end(body ?? undefined)
      }
      let hasResponse = false
      const cancel = clock.after(deadlineMs, () => fail(this.#error('TIMEOUT', `no response within ${deadlineMs} ms`)))
      if (this.#inFlight.add(fail).size <= connectionsMax) send()
      else this.#waiting.add(send)
    })
  }

  /** Fails the HTTP calls in flight and closes their connections. */
  close(): void {
    this.#waiting.clear()
    for (const fail of this.#inFlight) fail(this.#error('UNAVAILABLE', 'the node is stopping'))
    this.#route.options.agent.destroy()
  }

  #sendNext(): void {
    const [send] = this.#waiting
    if (send !== undefined && this.#waiting.delete(send)) send()
  }

  #open(body: string | Buffer | null, overrides: HttpCallOptions, failed: AbortSignal): ClientRequest {
    const { send, pathPrefix = '' } = this.#route
    const options = {
      ...this.#route.options,
      failed,
      headers: { ...this.#route.options.headers, ...overrides.headers },
    }
    if (overrides.path !== undefined) options.path = pathPrefix + overrides.path
    if (body === null) return send({ ...options, method: overrides.method ?? 'GET' })
    const headers = {
      'content-type': 'application/json',
      ...options.headers,
      'content-length': Buffer.byteLength(body),
    }
    return send({ ...options, method: 'POST', headers })
  }

  async #read(response: IncomingMessage): Promise<HttpClientResponse> {
    const { clock, responseBytesMax, truncatesResponses } = this.#options
    const status = response.statusCode!
    if (status === 407) throw this.#error('UNAVAILABLE', 'the proxy refused with status 407')
    const outcome = outcomeOf(status)
    const chunks: Buffer[] = []
    let bytes = 0
    for await (const chunk of response as AsyncIterable<Buffer>) {
      chunks.push(chunk)
      bytes += chunk.length
      if (bytes <= responseBytesMax) continue
      if (truncatesResponses || outcome !== 'ok') break
      throw new InvalidPluginResponse(
        `Cannot call ${this.#name}: the response is longer than ${responseBytesMax} bytes`,
      )
    }
    const body = isRedirect(status) ? '' : Buffer.concat(chunks, Math.min(bytes, responseBytesMax)).toString()
    return {
      status,
      outcome,
      body,
      retryAfterMs: outcome === 'ok' ? 0 : retryAfterMs(response.headers, clock.now()),
    }
  }

  #error(code: 'UNAVAILABLE' | 'TIMEOUT', problem: string): BrokerError {
    return new BrokerError(code, `Cannot call ${this.#name}: ${problem}`)
  }
}

export function isRedirect(status: number): boolean {
  return status >= 300 && status < 400
}

/** Whether a status may concern the body of a request. Any other, such as 401 or 404, would apply to every body. */
export function blamesContent(status: number): boolean {
  return status === 400 || status === 413 || status === 422
}

/** Describes an HTTP status code for the log, such as `status 503`. */
export function describeStatus(status: number): string {
  return isRedirect(status)
    ? `status ${status} (redirects are not followed: configure the final URL)`
    : `status ${status}`
}

function outcomeOf(status: number): HttpClientResponse['outcome'] {
  if (status >= 200 && status < 300) return 'ok'
  return status >= 400 && status < 500 && status !== 408 && status !== 429 ? 'rejected' : 'retry'
}

/**
 * Parses the `Retry-After` header (RFC 9110, section 10.2.3). A date is compared with the response's `Date` header, so
 * that the client's and the server's clocks need not agree.
 */
function retryAfterMs({ 'retry-after': value = '', date = '' }: IncomingHttpHeaders, nowMs: number): number {
  const delayMs = /^\d+(\.\d+)?$/.test(value) ? Number(value) * 1_000 : Date.parse(value) - (Date.parse(date) || nowMs)
  return delayMs > 0 ? Math.min(Math.ceil(delayMs), RETRY_AFTER_MS_MAX) : 0
}

function routeTo(url: URL, proxy: URL | null, userAgent: string, client: HttpClientOptions): Route {
  const pool = { maxSockets: client.connectionsMax, maxFreeSockets: FREE_SOCKETS_MAX }
  const path = url.pathname + url.search
  const headers = {
    accept: 'application/json',
    'user-agent': userAgent,
    ...basicCredentials('authorization', url),
    ...readHeaders(client.headers ?? []),
  }
  const connectTo = (server: URL, options: DialingOptions) => {
    const isTls = server.protocol === 'https:'
    const agent = createAgent(isTls, { ...pool, ...options })
    return { send: isTls ? httpsRequest : httpRequest, options: { host: hostOf(server), port: portOf(server), agent } }
  }
  const proxyHeaders = proxy ? { 'user-agent': userAgent, ...basicCredentials('proxy-authorization', proxy) } : {}
  if (proxy === null || url.protocol === 'https:') {
    const { send, options } = connectTo(url, {
      ...client.tls,
      ...(proxy && { tunnel: { proxy, headers: proxyHeaders } }),
    })
    return { send, options: { ...options, path, headers } }
  }
  // Send an `http:` request to the proxy for forwarding, instead of opening a CONNECT tunnel. Proxies commonly allow
  // tunnels only to port 443.
  const { send, options } = connectTo(proxy, { servername: serverNameOf(hostOf(proxy)) })
  return {
    send,
    pathPrefix: url.origin,
    options: {
      ...options,
      path: url.origin + path,
      headers: { host: url.host, ...proxyHeaders, ...headers },
    },
  }
}

/** Parses header lines. The CONFIG_INVALID error for a bad line omits its value, which may be a secret. */
function readHeaders(lines: readonly string[]): Record<string, string> {
  const headers: Record<string, string> = {}
  for (const [index, line] of lines.entries()) {
    const match = /^([\w!#$%&'*+.^`|~-]+):\s*([\x20-\x7e]*)$/.exec(line)
    if (match === null)
      throw new BrokerError('CONFIG_INVALID', `Invalid configured HTTP header ${index + 1}: expected "Name: value"`)
    headers[match[1]!.toLowerCase()] = match[2]!
  }
  return headers
}

function isClassified(error: Error): boolean {
  return error instanceof BrokerError || error instanceof InvalidPluginResponse
}

/** Returns the system error code, such as ECONNREFUSED, or else the message. */
function codeOf(error: Error): string {
  return (error as NodeJS.ErrnoException).code ?? error.message
}
