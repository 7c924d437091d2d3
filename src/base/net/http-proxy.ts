import { once } from 'node:events'
import { request as httpRequest } from 'node:http'
import { Agent, type AgentOptions, request as httpsRequest, type RequestOptions } from 'node:https'
import { BlockList, isIP } from 'node:net'
import type { Duplex } from 'node:stream'
import { BrokerError } from '../errors.ts'
import { isLoopback } from './loopback.ts'

export type Variables = Readonly<Record<string, string | undefined>>

/**
 * Returns the proxy for a URL according to `http_proxy`, `https_proxy` and `no_proxy` (lower case first, then upper case), or
 * null for a direct connection. Loopback is always direct, because the proxy would reach its own machine.
 * Node.js does not make this choice, because its `no_proxy` knows neither CIDR ranges nor the subdomains of a plain domain.
 *
 * Throws CONFIG_INVALID if the variable that applies is unusable. Its value is not shown: it may hold a password.
 */
export function proxyFor(target: URL, variables: Variables): URL | null {
  const nameOf = (lower: string) => (variables[lower] ? lower : lower.toUpperCase())
  const name = nameOf(target.protocol === 'https:' ? 'https_proxy' : 'http_proxy')
  const value = variables[name]?.trim()
  if (!value || isLoopback(target.hostname)) return null
  const exclusions = variables[nameOf('no_proxy')]?.toLowerCase().split(/[\s,]+/) ?? []
  if (exclusions.some((entry) => excludes(entry, target))) return null
  const text = value.includes('://') ? value : `http://${value}`
  if (/^https?:/i.test(text) && URL.canParse(text)) return new URL(text)
  const advice = `correct it, or add ${target.hostname} to NO_PROXY`
  throw new BrokerError('CONFIG_INVALID', `The environment variable ${name} is not an http or https URL: ${advice}`)
}

/** Returns a URL's host name, without the brackets around an IPv6 address. */
export function hostOf(url: URL): string {
  return url.hostname.replace(/^\[|\]$/g, '')
}

export function portOf(url: URL): number {
  return Number(url.port || (url.protocol === 'https:' ? 443 : 80))
}

/** An entry of `no_proxy` is `*`, a CIDR range, or an address or domain (with its subdomains) and an optional port. */
function excludes(entry: string, target: URL): boolean {
  if (entry === '*') return true
  const [, name = entry, port] = /^\[(.+)\](?::(\d+))?$/.exec(entry) ?? /^([^:]+):(\d+)$/.exec(entry) ?? []
  if (name === '' || (port !== undefined && Number(port) !== portOf(target))) return false
  const host = hostOf(target)
  if (isIP(host) !== 0) return isInRange(host, name)
  return `.${host}`.endsWith(`.${name.replace(/^\*?\./, '')}`)
}

function isInRange(host: string, range: string): boolean {
  const [family, bits] = isIP(host) === 4 ? (['ipv4', 32] as const) : (['ipv6', 128] as const)
  const [, address = '', prefix = bits] = /^([\da-f:.]+)(?:\/(\d+))?$/.exec(range) ?? []
  if (isIP(address) !== isIP(host) || Number(prefix) > bits) return false
  const list = new BlockList()
  list.addSubnet(address, Number(prefix), family)
  return list.check(host, family)
}

interface TunneledRequest extends RequestOptions {
  /** Closes the request's tunnel while it is being opened. Node.js does not pass `signal` on to an agent. */
  failed?: AbortSignal
}

/**
 * Reaches HTTPS servers through a proxy's CONNECT tunnels. The option `proxyEnv` of Node.js does not fit: it sends an
 * `https` proxy no server name (SNI), and leaves a tunnel open after its request has failed.
 */
export class TunnelAgent extends Agent {
  readonly #proxy: URL
  readonly #headers: Record<string, string>

  /** @param headers those of the CONNECT request */
  constructor(proxy: URL, headers: Record<string, string>, pool: AgentOptions) {
    super({ ...pool, keepAlive: true })
    this.#proxy = proxy
    this.#headers = headers
  }

  override createConnection(target: TunneledRequest, opened: (error: Error | null, tunnel: Duplex) => void): undefined {
    this.#open(target).then((tunnel) => opened(null, tunnel), opened as (error: Error) => void)
  }

  async #open({ failed, ...target }: TunneledRequest): Promise<Duplex> {
    failed?.throwIfAborted()
    const authority = `${isIP(target.host!) === 6 ? `[${target.host}]` : target.host}:${target.port}`
    const request = (this.#proxy.protocol === 'https:' ? httpsRequest : httpRequest)({
      host: hostOf(this.#proxy),
      port: portOf(this.#proxy),
      servername: serverNameOf(hostOf(this.#proxy)),
      method: 'CONNECT',
      path: authority,
      headers: { ...this.#headers, host: authority, connection: 'keep-alive' },
      agent: false,
      signal: failed,
    })
    const [{ statusCode }, socket] = await once(request.on('error', () => {}).end(), 'connect')
    if (statusCode === 200) return super.createConnection({ ...target, socket } as RequestOptions)!
    socket.destroy()
    throw new Error(`the proxy refused with status ${statusCode}`)
  }
}

/** SNI must not carry an IP address. */
export function serverNameOf(host: string): string {
  return isIP(host) === 0 ? host : ''
}
