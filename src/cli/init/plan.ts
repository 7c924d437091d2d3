/** Decides which configuration files `flockmq init` writes, and which ports each of them uses. */
import { isIP } from 'node:net'
import { onlyWildcard, type Wildcard } from './wildcard.ts'

export interface Endpoint {
  host: string
  port: number
}

export const DEFAULT_PORTS = { gossip: 7946, rpc: 7947, tcp: 1883, ws: 8083, tls: 8883, api: 8091 }
export type Ports = typeof DEFAULT_PORTS

export interface ConfigPlan {
  /** The only node that uses the file. Null if all nodes use it, each under its host name. */
  node: (Endpoint & { name: string }) | null
  file: string
  data: string
  /** The address to listen on for gossip. */
  gossipHost: string
  /** The address to listen on for clients. */
  wildcard: Wildcard
  ports: Ports
}

/** Whether all nodes run on this machine, so that no file has to be copied. */
export function isAllLoopback(nodes: readonly Endpoint[]): boolean {
  return nodes.every(({ host }) => isLoopback(host))
}

/**
 * Plans one file for all nodes if each has its own machine and their gossip ports are equal. Otherwise plans one file
 * per node, with the first port at or above each default that is unused on the node's machine.
 * @param nodes the gossip addresses of `--cluster`; empty for a single node
 * @param addresses the IP addresses of this machine, which decide the family unless `nodes` has addresses
 */
export function planConfigs(nodes: readonly Endpoint[], addresses: readonly string[]): ConfigPlan[] {
  const listed = nodes.map(({ host }) => host).filter((host) => isIP(host) !== 0 && !isLoopback(host))
  const wildcard = onlyWildcard(listed.length > 0 ? listed : addresses) ?? '0.0.0.0'
  const used = new Map<string, Set<number>>()
  for (const { host, port } of nodes) used.set(machineOf(host), new Set(used.get(machineOf(host))).add(port))
  const first = { file: 'flockmq.yml', data: 'data' }
  const gossip = nodes[0]?.port ?? DEFAULT_PORTS.gossip
  if (used.size === nodes.length && nodes.every(({ port }) => port === gossip)) {
    return [{ node: null, ...first, gossipHost: wildcard, wildcard, ports: takePorts(gossip, new Set([gossip])) }]
  }
  return nodes.map(({ host, port }, i) => {
    const name = `n${i + 1}`
    return {
      node: { name, host, port },
      ...(i === 0 ? first : { file: `flockmq-${name}.yml`, data: `data-${name}` }),
      gossipHost: isAllLoopback(nodes) ? ipOf(host) : wildcard,
      wildcard,
      ports: takePorts(port, used.get(machineOf(host))!),
    }
  })
}

function takePorts(gossip: number, used: Set<number>): Ports {
  const ports = { ...DEFAULT_PORTS, gossip }
  for (const name of ['rpc', 'tcp', 'ws', 'tls', 'api'] as const) {
    while (used.has(ports[name])) ports[name]++
    used.add(ports[name])
  }
  return ports
}

/** Replaces `localhost` with its IPv4 address. */
export function ipOf(host: string): string {
  return host === 'localhost' ? '127.0.0.1' : host
}

function isLoopback(host: string): boolean {
  return host === '::1' || /^127(\.\d+){3}$/.test(ipOf(host))
}

function machineOf(host: string): string {
  return isLoopback(host) ? 'localhost' : host
}
