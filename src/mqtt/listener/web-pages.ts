/**
 * Decides which web pages may use a listener. Any page can make a browser connect to 127.0.0.1, so a loopback address
 * alone does not protect a listener without logins.
 */
import { isIP } from 'node:net'
import { isLoopback } from '../../base/net/loopback.ts'
import type { ListenerOptions } from './contract.ts'

export type PagePolicy = Required<Pick<ListenerOptions, 'origins' | 'localPagesOnly'>>

export function pagePolicyOf({ origins = [], localPagesOnly = false }: ListenerOptions): PagePolicy {
  return { origins, localPagesOnly }
}

/** Whether the listener option `origins` names a browser's origin, or has `*`. */
export function listsOrigin(origins: readonly string[], origin: string): boolean {
  return origins.includes(origin) || origins.includes('*')
}

/** The origin `null` is not local, because any site can give it to a sandboxed frame. */
export function mayOpenWebSocket({ origins, localPagesOnly }: PagePolicy, origin: string): boolean {
  if (origins.length > 0) return listsOrigin(origins, origin)
  return !localPagesOnly || origin === 'file://' || isLocalName(hostNameOf(origin))
}

/**
 * Checks the Host header of an HTTP request. A site can point its own name at 127.0.0.1 (DNS rebinding), and the
 * GET requests of its pages then have no Origin header. An IP address cannot be redirected that way.
 */
export function mayUseHost({ origins, localPagesOnly }: PagePolicy, host: string): boolean {
  if (!localPagesOnly || host === '') return true
  const name = hostNameOf(`http://${host}`)
  if (name === null) return false
  return isIP(name) !== 0 || isLocalName(name) || origins.some((each) => each === '*' || hostNameOf(each) === name)
}

function hostNameOf(url: string): string | null {
  return URL.parse(url)?.hostname.replace(/^\[(.*)\]$/, '$1') ?? null
}

/** The names under `localhost` are reserved for loopback (RFC 6761, 6.3). */
function isLocalName(name: string | null): boolean {
  return name !== null && (isLoopback(name) || name.endsWith('.localhost'))
}
