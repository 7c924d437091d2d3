/** Describes network faults to an operator. Each text names the address, the port and the setting. */
import type { Address } from '../core/index.ts'
import { endpointOf } from './addresses.ts'
import type { GossipProbe } from './probe.ts'

const BEHIND_NAT = 'Behind NAT or a port mapping, set cluster.advertise and rpc.advertise'

export interface ProbeTarget {
  clusterName: string
  /** The node that advertises the probed address. Absent for a seed, where any node may reply. */
  member?: { id: string; name: string; isWorker?: boolean } | undefined
}

/** Returns what a probe found wrong and what to do, or null if the address works. */
export function describeProbe(probe: GossipProbe, { clusterName, member }: ProbeTarget): string | null {
  const { address, udp, tcp, responder } = probe
  const name = responderName(probe)
  const seed = name === null ? `Seed ${address}` : `Seed ${name} at ${address}`
  const target = member === undefined ? seed : `Node ${member.name} at ${address}`
  const port = portOf(address, member?.isWorker === true)
  if (responder !== null && member !== undefined && responder.id !== member.id)
    return `${target} is unreachable: another node replies there${name === null ? '' : ` (${name})`}. Set cluster.advertise on ${member.name} to an address that all nodes reach, and rpc.advertise if its ports are mapped`
  if (responder !== null && responder.clusterName !== clusterName)
    return `${target} has cluster.name "${responder.clusterName}", but this node has "${clusterName}"`
  if (tcp === 'other-secret') return `${target} has another cluster.secret: give all nodes the same one`
  if (tcp === 'no-secret') return `${target} has no cluster.secret, but this node has one: give all nodes the same one`
  if (tcp === 'needs-secret') return `${target} has a cluster.secret, but this node has none: set the same one here`
  if (tcp === 'ok' && udp === 'ok') return null
  if (tcp === 'ok')
    return `${target} replies over TCP but not over UDP: open UDP ${port} in both directions, also in any port mapping`
  if (udp === 'ok') return `${target} replies over UDP but not over TCP: open TCP ${port}, also in any port mapping`
  if (tcp === 'silent' || tcp === 'closed')
    return `${target} accepts connections but does not reply to gossip: check that ${port} is a node's gossip port and is open for UDP, and that its cluster.host is not a loopback address. That node's log shows whether it rejects packets`
  const fault = `${target} ${tcp === 'refused' ? 'refuses connections' : 'is unreachable'}`
  if (member !== undefined) return `${fault}: if it is running, open UDP and TCP ${port}. ${BEHIND_NAT} on that node`
  return `${fault}: check that it is running, that its cluster.host is 0.0.0.0 or that address (the default is 127.0.0.1), and that UDP and TCP ${port} are open`
}

/** Returns the name of the node that has replied to a probe, if its reply had one. */
export function responderName({ responder }: GossipProbe): string | null {
  return responder?.record?.metadata.get('name') ?? null
}

/** Describes a node that has a loopback address although its seed is on another host. */
export function describeLoopback(setting: 'cluster.host' | 'cluster.advertise', own: string, seed: string): string {
  const remedy =
    setting === 'cluster.host' ? "0.0.0.0, and cluster.secret to the cluster's" : 'an address that it reaches'
  return `Seed ${seed} is on another host, but this node gossips on the loopback address ${own}: set ${setting} to ${remedy}`
}

/** Describes that the node `name` has tried this node's advertised address in vain. */
export function describeUnreached(name: string, own: Address, isWorker: boolean): string {
  return `Node ${name} cannot reach this node at ${own}: open UDP and TCP ${portOf(own, isWorker)}, or set cluster.advertise to an address that all nodes reach, and rpc.advertise if ports are mapped`
}

function portOf(address: Address, isWorker: boolean): string {
  return `port ${endpointOf(address).port} (${isWorker ? 'node.workerPortsFrom' : 'cluster.port'})`
}
