import type { IncomingMessage } from 'node:http'
import type { Dependencies } from '../dependencies.ts'
import type { ConnectionInfo } from '../listener/index.ts'
import type { TrustedProxies } from '../listener/trusted-proxies.ts'
import { listsOrigin, mayUseHost, type PagePolicy } from '../listener/web-pages.ts'
import type { Refusal } from '../session/effects.ts'
import type { Downloads } from './downloads.ts'
import type { Exchange } from './exchange.ts'
import type { ConnectionLogin, Device } from './login.ts'
import { DevicePublisher, type PublisherDependencies } from './publisher.ts'
import { Query } from './query.ts'
import { entityTagOf, selectPart } from './ranges.ts'
import { reportRefusal, type Sender } from './refusal-events.ts'
import {
  type Credentials,
  isPublish,
  readClientId,
  readCredentials,
  readPublishOptions,
  readTarget,
  splitUrl,
} from './request.ts'
import {
  jsonResponse,
  MESSAGE_HEADERS,
  PREFLIGHT,
  problemResponse,
  publishedResponse,
  RequestRefused,
  type Response,
  refusalOf,
  refusedAs,
  retainedHeaders,
} from './responses.ts'
import { type RetainedDependencies, readRetained } from './retained.ts'

export type HandlerDependencies = PublisherDependencies &
  RetainedDependencies &
  Dependencies<'exclusions' | 'log' | 'scheduler'>

/** The connection that a request arrived on, with the options of its listener. */
export interface Peer {
  readonly socket: ConnectionInfo
  readonly login: ConnectionLogin
  readonly pages: PagePolicy
  readonly publishByGet: boolean
  readonly proxies: TrustedProxies
}

/** Turns the requests of devices into responses. */
export class DeviceHandler {
  readonly #deps: HandlerDependencies
  readonly #unavailability: () => Refusal | null
  readonly #downloads: Downloads
  readonly #publisher: DevicePublisher

  /** @param unavailability returns why this process takes no requests, or null if it does */
  constructor(deps: HandlerDependencies, downloads: Downloads, unavailability: () => Refusal | null) {
    this.#deps = deps
    this.#unavailability = unavailability
    this.#downloads = downloads
    this.#publisher = new DevicePublisher(deps)
  }

  /** Never rejects. */
  async respond(exchange: Exchange, peer: Peer): Promise<Response> {
    try {
      return await this.#route(exchange, peer)
    } catch (error) {
      const refusal = refusalOf(error)
      if (refusal === null) this.#deps.log.error({ err: error, listener: peer.socket.listener }, 'HTTP request failed')
      // A connection that has already sent a refusal has also reported it.
      else if (!exchange.request.socket.writableEnded) this.report(refusal, exchange, peer)
      return problemResponse(refusal ?? new RequestRefused(500, "Internal error: see the broker's log"))
    } finally {
      peer.login.endArrival()
    }
  }

  /** Shows a refusal in the log and in traces. `exchange` is null if the request's headers could not be read. */
  report(refusal: RequestRefused, exchange: Exchange | null, peer: Peer): void {
    reportRefusal(this.#deps.events, refusal, exchange?.request ?? null, () => senderOf(exchange, peer))
  }

  async #route(exchange: Exchange, peer: Peer): Promise<Response> {
    const { request } = exchange
    checkOrigin(exchange, peer.pages)
    if (request.method === 'OPTIONS') {
      // Load balancers check with OPTIONS. A browser's preflight must succeed, or its page could not read the 503.
      if (request.headers['access-control-request-method'] === undefined) await this.#checkAvailable()
      return PREFLIGHT
    }
    const { topic, query } = readTarget(request.url)
    const publishes = isPublish(request.method, query, peer.publishByGet)
    if (publishes && request.method === 'GET') checkDeliberate(request)
    await this.#checkAvailable()
    if (topic === '') {
      if (publishes) throw new RequestRefused(400, 'The URL path must name a topic, as in /sensors/1')
      return jsonResponse({ status: 'ok' })
    }
    const credentials = credentialsOf(request, query, peer)
    const device = await peer.login.authenticate(clientOf(exchange, peer), credentials, readClientId(query))
    exchange.admit(device)
    const { scheduler } = this.#deps
    scheduler.begin()
    if (scheduler.exhausted()) await scheduler.turn('live', device.tenant)
    if (!publishes) return await this.#download(exchange, device, topic)
    const options = readPublishOptions(request, query)
    if (options.payload !== null) exchange.reserve(device.tenant, options.payload.length)
    const payload = options.payload ?? (await exchange.readBody(device.tenant, this.#publisher.packetBytesMax(device)))
    // The device may have been shut out while its body arrived.
    return publishedResponse(await this.#publisher.publish(peer.login.current(), topic, options, payload))
  }

  async #checkAvailable(): Promise<void> {
    // A node that has just started gets a moment to receive the cluster's metadata, as for a CONNECT.
    await this.#deps.exclusions.loading()
    const unavailability = this.#unavailability()
    if (unavailability !== null) throw refusedAs(unavailability)
  }

  async #download(exchange: Exchange, device: Device, topic: string): Promise<Response> {
    const message = await readRetained(this.#deps, this.#downloads, device, topic)
    const tag = entityTagOf(message.payload)
    const { status, headers, start, end } = selectPart(exchange.request, tag, message.payload.length)
    const body = this.#downloads.hold(device.tenant, tag, message.payload, exchange).subarray(start, end)
    if (status !== 304 && exchange.request.method === 'GET')
      this.#deps.traffic.meter.sentMessage(device.tenant, { ...message, payload: body })
    return { status, headers: Object.assign(headers, retainedHeaders(message, this.#deps.clock.now())), body }
  }
}

/** A device that can only call a URL cannot set a header either, so its listener takes credentials from the query. */
function credentialsOf({ headers }: IncomingMessage, query: Query, { publishByGet }: Peer): Credentials {
  return readCredentials(headers.authorization, publishByGet ? query : null)
}

/** Identifies the sender of a refused request by those parts of it that are valid. */
function senderOf(exchange: Exchange | null, peer: Peer): Sender {
  if (exchange?.device) {
    const { socket, tenant, identity, clientId } = exchange.device
    return { socket, tenant, claimedTenant: tenant, user: identity.user, clientId }
  }
  const query = new Query(splitUrl(exchange?.request.url)?.query ?? '')
  const credentials = exchange && ifValid(() => credentialsOf(exchange.request, query, peer))
  const clientId = ifValid(() => readClientId(query))
  const socket = exchange === null ? peer.socket : clientOf(exchange, peer)
  return peer.login.claimedSender(socket, credentials ?? { username: null, password: null }, clientId)
}

function ifValid<Value>(read: () => Value): Value | null {
  try {
    return read()
  } catch {
    return null
  }
}

/** Refuses a GET that a browser sends for an image, a link or a prefetch. It has no Origin header to check. */
function checkDeliberate({ headers }: IncomingMessage): void {
  const isFromPage = (headers['sec-fetch-site'] ?? 'none') !== 'none' || headers.referer !== undefined
  if ((isFromPage && headers.origin === undefined) || headers['sec-purpose'] !== undefined) {
    throw new RequestRefused(403, 'A link, image or prefetch of a web page cannot publish')
  }
}

/**
 * Refuses a request from a web page whose origin is not listed. Any page can make a browser send a POST, with the
 * credentials or certificate that the browser has stored, and to an address that only the browser can reach.
 */
function checkOrigin({ request, response }: Exchange, pages: PagePolicy): void {
  const { origin, host = '' } = request.headers
  if (!mayUseHost(pages, host)) {
    const allowed = 'localhost, an IP address, or a host in the listener option "origins"'
    throw new RequestRefused(403, `On a listener without logins, the Host header must be ${allowed}`)
  }
  if (origin === undefined) return
  if (!listsOrigin(pages.origins, origin))
    throw new RequestRefused(403, 'The origin is not in the listener option "origins"')
  response.setHeader('Access-Control-Allow-Origin', origin)
  response.setHeader('Access-Control-Expose-Headers', `${MESSAGE_HEADERS}, Retry-After`)
}

/** Returns the connection's details, with the client's address if a trusted proxy has forwarded the request. */
function clientOf({ request }: Exchange, { socket, proxies }: Peer): ConnectionInfo {
  const forwardedFor = request.headers['x-forwarded-for']
  if (typeof forwardedFor !== 'string') return socket
  if (proxies.ignores(socket.remoteAddress, forwardedFor)) return { ignoresForwardedFor: true, ...socket }
  const remoteAddress = proxies.clientAddress(socket.remoteAddress, forwardedFor)
  return remoteAddress === socket.remoteAddress ? socket : { ...socket, remoteAddress, remotePort: 0 }
}
