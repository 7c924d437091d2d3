import type { ConnectionInfo } from '../listener/index.ts'
import type { TrustedProxies } from '../listener/trusted-proxies.ts'
import type { Services } from '../services.ts'
import type { Refusal } from '../session/effects.ts'
import type { Exchange } from './exchange.ts'
import type { ConnectionLogin } from './login.ts'
import { DevicePublisher, type PublisherServices } from './publisher.ts'
import { readPublishOptions, readTarget } from './request.ts'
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
  retainedResponse,
} from './responses.ts'
import { type RetainedServices, readRetained } from './retained.ts'

export type HandlerServices = PublisherServices & RetainedServices & Services<'exclusions' | 'log' | 'scheduler'>

/** The connection that a request arrived on, with the options of its listener. */
export interface Peer {
  readonly socket: ConnectionInfo
  readonly login: ConnectionLogin
  readonly origins: readonly string[]
  readonly proxies: TrustedProxies
}

/** Turns the requests of devices into responses. */
export class DeviceHandler {
  readonly #services: HandlerServices
  readonly #unavailability: () => Refusal | null
  readonly #publisher: DevicePublisher

  /** @param unavailability returns why this process takes no requests, or null if it does */
  constructor(services: HandlerServices, unavailability: () => Refusal | null) {
    this.#services = services
    this.#unavailability = unavailability
    this.#publisher = new DevicePublisher(services)
  }

  /** Never rejects. */
  async respond(exchange: Exchange, peer: Peer): Promise<Response> {
    try {
      return await this.#route(exchange, peer)
    } catch (error) {
      const refusal = refusalOf(error)
      if (refusal === null)
        this.#services.log.error({ err: error, listener: peer.socket.listener }, 'HTTP request failed')
      return problemResponse(refusal ?? new RequestRefused(500, "Internal error: see the broker's log"))
    } finally {
      peer.login.endArrival()
    }
  }

  async #route(exchange: Exchange, peer: Peer): Promise<Response> {
    const { request } = exchange
    const { method, headers } = request
    checkOrigin(exchange, peer.origins)
    if (method === 'OPTIONS') return PREFLIGHT
    if (method !== 'POST' && method !== 'GET' && method !== 'HEAD') {
      throw new RequestRefused(405, 'Use POST to publish, or GET to read a retained message')
    }
    const target = readTarget(request)
    const { topic } = target
    // A node that has just started gets a moment to receive the cluster's metadata, as for a CONNECT.
    await this.#services.exclusions.loading()
    const unavailability = this.#unavailability()
    if (unavailability !== null) throw refusedAs(unavailability)
    if (topic === '') {
      if (method === 'POST') throw new RequestRefused(400, 'The URL path must name a topic, as in /sensors/1')
      return jsonResponse({ status: 'ok' })
    }
    const options = method === 'POST' ? readPublishOptions(target, headers) : null
    const device = await peer.login.authenticate(clientOf(exchange, peer), headers.authorization, target.clientId)
    const { scheduler, clock } = this.#services
    scheduler.begin()
    if (scheduler.exhausted()) await scheduler.turn('live', device.tenant)
    if (options === null) {
      const message = await readRetained(this.#services, device, topic)
      exchange.holdResponse(device.tenant, message.payload.length)
      return retainedResponse(message, clock.now())
    }
    const payload = await exchange.readBody(device.tenant, this.#publisher.packetBytesMax(device))
    // The device may have been shut out while its body arrived.
    return publishedResponse(await this.#publisher.publish(peer.login.current(), topic, options, payload))
  }
}

/**
 * Refuses a request from a web page whose origin is not listed. Any page can make a browser send a POST, with the
 * credentials or certificate that the browser has stored, and to an address that only the browser can reach.
 */
function checkOrigin({ request, response }: Exchange, origins: readonly string[]): void {
  const { origin } = request.headers
  if (origin === undefined) return
  if (!origins.includes(origin)) throw new RequestRefused(403, 'The origin is not in the listener option "origins"')
  response.setHeader('Access-Control-Allow-Origin', origin)
  response.setHeader('Access-Control-Expose-Headers', `${MESSAGE_HEADERS}, Retry-After`)
}

/** Returns the connection's details, with the client's address if a trusted proxy has forwarded the request. */
function clientOf({ request }: Exchange, { socket, proxies }: Peer): ConnectionInfo {
  const forwardedFor = request.headers['x-forwarded-for']
  if (typeof forwardedFor !== 'string') return socket
  const remoteAddress = proxies.clientAddress(socket.remoteAddress, forwardedFor)
  return remoteAddress === socket.remoteAddress ? socket : { ...socket, remoteAddress, remotePort: 0 }
}
