import { isIP, SocketAddress } from 'node:net'
import type { Config } from './schema.ts'

/** A TCP port on which a node listens. */
export interface TcpEndpoint {
  /** The configuration key above its `host` and `port`. */
  key: string
  host: string
  port: number
  ipv6Only?: boolean
}

export function tcpEndpoints({ node, api, cluster, rpc, mqtt }: Config): TcpEndpoint[] {
  const own = Object.entries({ api, cluster, rpc }).map(([key, { host, port }]) => ({ key, host, port }))
  const listeners = Object.entries(node.roles.includes('mqtt') ? mqtt.listeners : {})
    .filter(([, { enabled, type }]) => enabled && type !== 'unix')
    .map(([name, { host, port, ipv6Only }]) => ({ key: `mqtt.listeners.${name}`, host, port, ipv6Only }))
  return [...own, ...listeners]
}

/** Returns one line for each endpoint that cannot be opened beside an earlier one. Host names are not resolved. */
export function findPortConflicts(endpoints: readonly TcpEndpoint[]): string[] {
  const fixed = endpoints.filter(({ port }) => port !== 0).map((each) => ({ ...each, host: canonical(each.host) }))
  return fixed.flatMap((endpoint, index) => {
    const other = fixed.slice(0, index).find((each) => collide(each, endpoint))
    if (other === undefined) return []
    const { host, port } = endpoint
    const dualStack = [endpoint, other].find((each) => each.host === '::' && each.ipv6Only === false)
    const hasIpv4 = isIP(host) === 4 || isIP(other.host) === 4
    const advice = dualStack && hasIpv4 ? `, or set ${dualStack.key}.ipv6Only: true` : ''
    const address = isIP(host) === 6 ? `[${host}]:${port}` : `${host}:${port}`
    return `${nameOf(endpoint)}: ${address} is also used by ${nameOf(other)}; choose another port${advice}`
  })
}

function collide(a: TcpEndpoint, b: TcpEndpoint): boolean {
  if (a.port !== b.port) return false
  // Other systems let a socket take one address of a port on which another socket has the wildcard.
  return a.host === b.host || (process.platform === 'linux' && (covers(a, b) || covers(b, a)))
}

function covers({ host, ipv6Only }: TcpEndpoint, other: TcpEndpoint): boolean {
  if (host === '0.0.0.0') return isIP(other.host) === 4
  return host === '::' && (ipv6Only !== true || isIP(other.host) === 6)
}

function canonical(host: string): string {
  return isIP(host) === 6 && !host.includes('%') ? new SocketAddress({ address: host, family: 'ipv6' }).address : host
}

function nameOf({ key }: TcpEndpoint): string {
  return key.startsWith('mqtt.') ? key : `${key}.port`
}
