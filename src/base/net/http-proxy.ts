import { Agent, type RequestOptions } from 'node:https'
import { BlockList, isIP } from 'node:net'
import { unescape as percentDecode } from 'node:querystring'
import type { Duplex } from 'node:stream'
import { BrokerError } from '../errors.ts'
import type { Clock } from '../time/clock.ts'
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

interface TunnelOptions {
  clock: Clock
  /** Time limit for opening a tunnel, including its TLS handshake. */
  deadlineMs: number
  maxSockets: number
  maxFreeSockets: number
}

/**
 * Reaches HTTPS servers through a proxy's CONNECT tunnels. Node.js opens them. This class closes those that it would leave
 * open: a refused one, and one that is still pending at the deadline or when the agent is destroyed.
 */
export class TunnelAgent extends Agent {
  readonly #clock: Clock
  readonly #deadlineMs: number
  readonly #pending = new Set<Duplex>()

  constructor(proxy: URL, { clock, deadlineMs, ...pool }: TunnelOptions) {
    // Node.js throws on a `%` that begins no escape.
    const [username, password] = [proxy.username, proxy.password].map((text) => encodeURIComponent(percentDecode(text)))
    super({
      ...pool,
      keepAlive: true,
      proxyEnv: { https_proxy: `${proxy.protocol}//${username}:${password}@${proxy.host}` },
    })
    this.#clock = clock
    this.#deadlineMs = deadlineMs
  }

  override createConnection(options: RequestOptions, opened?: (error: Error | null, tunnel: Duplex) => void): Duplex {
    const settle = () => {
      cancel()
      this.#pending.delete(socket)
    }
    const socket = super.createConnection(options, (error, tunnel) => {
      settle()
      if (error) socket.destroy()
      opened?.(error, tunnel)
    })!
    const cancel = this.#clock.after(this.#deadlineMs, () => socket.destroy())
    this.#pending.add(socket.once('close', settle))
    return socket
  }

  override destroy(): void {
    for (const socket of this.#pending) socket.destroy()
    super.destroy()
  }
}

/** SNI must not carry an IP address. */
export function serverNameOf(host: string): string {
  return isIP(host) === 0 ? host : ''
}
