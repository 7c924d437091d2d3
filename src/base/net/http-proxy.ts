import { BlockList, isIP } from 'node:net'
import { unescape as percentDecode } from 'node:querystring'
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

/** Returns the Basic authentication header for the user name and password in a URL, if it has any. */
export function basicCredentials(header: string, { username, password }: URL): Record<string, string> {
  if (username === '' && password === '') return {}
  return {
    [header]: `Basic ${Buffer.from(`${percentDecode(username)}:${percentDecode(password)}`).toString('base64')}`,
  }
}
