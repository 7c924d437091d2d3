import { isIP } from 'node:net'
import { isLoopback } from '../../../base/net/loopback.ts'
import type { Conversion, Subject } from '../conversion.ts'
import { choiceOf, type Section, wordsOf } from './directives.ts'

/** The address options of a FlockMQ listener. */
export type Binding = { host: string; ipv6Only?: true }

const LINK_LOCAL = /^fe[89ab]/i

/**
 * Returns the addresses of a mosquitto listener, at most one of each IP version. Each needs a FlockMQ listener of its own.
 * The result is empty if the listener is bound to an interface that has no address on this machine.
 * @param host an address, a host name or an interface; undefined for all addresses
 */
export function bindingsOf(
  { subject, section, host }: { subject: Subject; section: Section; host: string | undefined },
  conversion: Conversion,
): Binding[] {
  const { interfaces } = conversion.source
  const hasIpv6 = [...interfaces.values()].flat().includes('::1')
  const line = section.take('socket_domain')
  const versions = line === undefined ? [4, 6] : choiceOf(line, ['ipv4', 'ipv6']) === 'ipv4' ? [4] : [6]
  const firstOf = (addresses: readonly string[]) =>
    versions
      .flatMap((version) => addresses.find((each) => isIP(each) === version) ?? [])
      .map((each) => ({ host: each }))
  const device = section.take('bind_interface')
  const name = (device ? wordsOf(device)[0] : host)?.toLowerCase()
  const own = [...interfaces].find(([each]) => each.toLowerCase() === name)?.[1]
  if (device !== undefined || own !== undefined) {
    if (host !== undefined && own?.includes(host)) return [{ host }]
    const bindings = firstOf(own?.filter((address) => !LINK_LOCAL.test(address) && isWithin(address, host)) ?? [])
    if (bindings.length > 0) {
      const text = `listens on ${bindings.map((each) => each.host).join(' and ')}`
      conversion.note('changed', device ?? subject, `${text}; edit the host if the interface gets another address`)
    }
    return bindings
  }
  if (host === 'localhost') return firstOf(hasIpv6 || !versions.includes(4) ? ['127.0.0.1', '::1'] : ['127.0.0.1'])
  // mosquitto's IPv6 sockets never accept IPv4, so another listener can have the same port for that.
  if (host !== undefined) return [/^[0:]+$/.test(host) && isIP(host) === 6 ? { host: '::', ipv6Only: true } : { host }]
  if (!versions.includes(4)) return [{ host: '::', ipv6Only: true }]
  if (!versions.includes(6)) return [{ host: '0.0.0.0' }]
  if (hasIpv6) return [{ host: '::' }]
  conversion.note('changed', subject, 'listens on IPv4 only, because this machine has no IPv6; the host "::" adds it')
  return [{ host: '0.0.0.0' }]
}

/** An interface narrows the host of a listener. It adds neither an IP version nor, to a loopback host, other machines. */
function isWithin(address: string, host = ''): boolean {
  return (isIP(host) === 0 || isIP(host) === isIP(address)) && (!isLoopback(host) || isLoopback(address))
}
