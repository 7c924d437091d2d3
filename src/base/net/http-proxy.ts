import { once } from 'node:events'
import { type Agent, request as httpRequest, type IncomingMessage } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { BlockList, isIP, type Socket } from 'node:net'
import { type ConnectionOptions, connect as connectTls } from 'node:tls'
import type { HttpsProxyAgent } from 'https-proxy-agent'
import { BrokerError } from '../errors.ts'
import { httpsProxyAgent } from '../io/libraries.ts'
import type { Clock } from '../time/clock.ts'
import { isLoopback } from './loopback.ts'

export type Variables = Readonly<Record<string, string | undefined>>

/**
 * Returns the proxy for a URL according to `http_proxy`, `https_proxy` and `no_proxy` (lower case first, then upper case), or
 * null for a direct connection. Loopback is always direct, because the proxy would reach its own machine.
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
  /** Time limit for the proxy's response to an HTTP CONNECT request. */
  deadlineMs: number
  headers: Record<string, string>
  maxSockets: number
  maxFreeSockets: number
  /** Verifies the target's certificate. As an option of each request, it would stop Node.js from pooling tunnels. */
  checkServerIdentity: NonNullable<ConnectionOptions['checkServerIdentity']>
}

/**
 * Reaches HTTPS servers through a proxy's CONNECT tunnels. `HttpsProxyAgent` only pools them here: its own CONNECT has no
 * deadline and cannot be cancelled. A proxy that never completes its response would occupy the pool permanently.
 */
export function createTunnelAgent(proxy: URL, tunnel: TunnelOptions): Agent {
  const { clock, deadlineMs, checkServerIdentity, headers, ...options } = tunnel
  const pending = new Set<AbortController>()
  class TunnelAgent extends httpsProxyAgent().HttpsProxyAgent<string> {
    override async connect(...[request, target]: Parameters<HttpsProxyAgent<string>['connect']>): Promise<Socket> {
      // After a failed tunnel, the agent opens one for the next queued request, even if that has ended meanwhile.
      if (request.destroyed) throw new Error('the request has ended')
      const connecting = new AbortController()
      const cancel = clock.after(deadlineMs, () => connecting.abort())
      pending.add(connecting)
      try {
        const { host = '', port, path: _, ...tls } = target as ConnectionOptions
        const authority = `${isIP(host) === 6 ? `[${host}]` : host}:${port}`
        const socket = await openTunnel(proxy, authority, headers, connecting.signal)
        return connectTls({ servername: serverNameOf(host), ...tls, socket, checkServerIdentity })
      } finally {
        cancel()
        pending.delete(connecting)
      }
    }

    override destroy(): void {
      for (const connecting of pending) connecting.abort()
      super.destroy()
    }
  }
  return new TunnelAgent(proxy.origin, { ...options, keepAlive: true })
}

/** Sends CONNECT with the HTTP client of Node.js, which limits the headers of a response to 16 KiB. */
async function openTunnel(
  proxy: URL,
  authority: string,
  headers: Record<string, string>,
  signal: AbortSignal,
): Promise<Socket> {
  const request = (proxy.protocol === 'https:' ? httpsRequest : httpRequest)({
    host: hostOf(proxy),
    port: portOf(proxy),
    servername: serverNameOf(hostOf(proxy)),
    method: 'CONNECT',
    path: authority,
    headers: { ...headers, host: authority, connection: 'keep-alive' },
    agent: false,
    signal,
  })
  request.on('error', () => {}).end()
  const [{ statusCode }, socket] = (await once(request, 'connect', { signal })) as [IncomingMessage, Socket]
  if (statusCode === 200) return socket
  socket.destroy()
  throw new Error(`the proxy refused with status ${statusCode}`)
}

/** SNI must not carry an IP address. */
export function serverNameOf(host: string): string {
  return isIP(host) === 0 ? host : ''
}
