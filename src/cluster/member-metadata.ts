import type { NodeId } from '../domain/ids.ts'
import type { MemberRecord, Metadata, UnderlayPort } from './underlay/index.ts'
import { addressOf, endpointOf } from './underlay/shell/addresses.ts'

/** The facts that a node advertises about itself in its gossip metadata. */
export interface NodeIdentity {
  name: string
  version: string
  /** The node's availability zone, or null if none is configured. */
  zone: string | null
  /** The services that a node runs, as advertised in its gossip metadata. */
  roles: readonly string[]
  /**
   * The address of the node's RPC listener, or null if it advertises none. Either `host:port`, or only a port, which is
   * then combined with the node's gossip IP address because that may change at run time.
   */
  rpc: string | null
  /** The protections that the node's RPC port accepts. */
  protections?: readonly string[] | undefined
  /** Only for a worker: the id of the node that it belongs to. */
  parent?: NodeId | undefined
}

/** Encodes a node's identity as gossip metadata, which is limited to 512 bytes in total. */
export function metadataOf({ name, version, zone, roles, rpc, protections, parent }: NodeIdentity): Metadata {
  const entries: [string, string | null][] = [
    ['name', name],
    ['version', version],
    ['zone', zone],
    ['roles', roles.join(',')],
    ['rpc', rpc],
    ['tls', protections?.join(',') ?? null],
    ['parent', parent ?? null],
  ]
  return new Map(entries.filter((entry): entry is [string, string] => entry[1] !== null))
}

/** Decodes a node's gossip metadata. Nodes of other versions may omit entries, so each has a default. */
export function identityOf({ metadata, id }: MemberRecord): NodeIdentity {
  return {
    name: metadata.get('name') ?? id,
    version: metadata.get('version') ?? '',
    zone: metadata.get('zone') ?? null,
    roles: (metadata.get('roles') ?? '').split(',').filter((role) => role !== ''),
    rpc: metadata.get('rpc') ?? null,
  }
}

/** Returns the id of the node that a worker belongs to, or undefined if the member is a node itself. */
export function parentOf({ metadata }: MemberRecord): NodeId | undefined {
  return metadata.get('parent') as NodeId | undefined
}

/** Whether two members are processes of one node: its main process or its workers. */
export function isSameNode(a: MemberRecord, b: MemberRecord): boolean {
  return (parentOf(a) ?? a.id) === (parentOf(b) ?? b.id)
}

/** Returns the protections that a member's RPC port accepts. */
export function announcedProtections({ metadata }: MemberRecord): string[] {
  return metadata.get('tls')?.split(',') ?? []
}

/** Returns the name under which a worker gossips and appears in logs. */
export function workerName(nodeName: string, index: number): string {
  return `${nodeName}/${index}`
}

/** Returns the nodes that are alive or suspect, including the local node. */
export function liveMembers(underlay: Pick<UnderlayPort, 'self' | 'members'>): MemberRecord[] {
  const others = underlay.members().filter(({ state }) => state === 'alive' || state === 'suspect')
  return [underlay.self, ...others]
}

/** True if a node has announced a clean stop or has left the cluster. */
export function hasStopped(underlay: Pick<UnderlayPort, 'member'>, id: NodeId): boolean {
  const member = underlay.member(id)
  return member !== null && (member.stopped === true || member.state === 'left')
}

/** Returns the `host:port` of a node's RPC listener, or null if it advertises none. */
export function rpcAddressOf(host: MemberRecord): string | null {
  const rpc = host.metadata.get('rpc') ?? ''
  if (!/^\d+$/.test(rpc)) return rpc === '' ? null : rpc
  return addressOf(endpointOf(host.address).host, Number(rpc))
}
