/** Applies the announcements in gossip to the protection of RPC connections, and reports the result. */
import type { Socket } from 'node:net'
import { isLoopback } from '../base/net/loopback.ts'
import {
  announcedProtections,
  identityOf,
  isSameNode,
  liveMembers,
  parentOf,
  rpcAddressOf,
} from '../cluster/member-metadata.ts'
import { isTooOld } from '../cluster/oldest-peer.ts'
import type { MemberRecord, UnderlayPort } from '../cluster/underlay/index.ts'
import { normalIp, parseEndpoint } from '../cluster/underlay/shell/addresses.ts'
import type { NodeId } from '../domain/ids.ts'
import type { EncryptionStatus } from '../rpc/generated/node.ts'
import { commonProtection, type Protection } from '../rpc/protection.ts'

type Gossip = Pick<UnderlayPort, 'self' | 'member' | 'members'>

const NAMES_SHOWN_MAX = 10

/** Returns the protections that a peer announces, or none if gossip does not know it. */
export function announcedBy(gossip: Gossip, node: NodeId): readonly string[] {
  const member = gossip.member(node)
  return member === null ? [] : announcedProtections(member)
}

/**
 * Whether a connection stays on this host. Equal addresses show that only between the processes of one node, because
 * NAT can forward a local address to another host.
 */
export function isLocalConnection(
  gossip: Gossip,
  node: NodeId,
  { localAddress, remoteAddress = '' }: Pick<Socket, 'localAddress' | 'remoteAddress'>,
): boolean {
  if (isLoopback(normalIp(remoteAddress))) return true
  const member = gossip.member(node)
  return localAddress === remoteAddress && member !== null && isSameNode(member, gossip.self)
}

/** Reports how this node protects its links to the other live nodes, with one warning per cause of a weak link. */
export function encryptionStatus(gossip: Gossip, own: readonly Protection[], hasSecret: boolean): EncryptionStatus {
  const links: EncryptionStatus['links'][number][] = []
  const affected = new Map<string, string[]>()
  for (const peer of liveMembers(gossip)) {
    if (parentOf(peer) !== undefined || isSameNode(peer, gossip.self)) continue
    const { name, version } = identityOf(peer)
    if (isTooOld(version)) continue
    const protection = shownProtection(own, peer)
    links.push({ name, protection })
    if (protection !== 'plain' && protection !== 'incompatible') continue
    const problem =
      protection === 'plain'
        ? `are not encrypted: ${remedyForPlain(own, hasSecret)}`
        : 'cannot connect, because only one side has rpc.tls: set it on all nodes, with rpc.encryption: mixed until then'
    affected.set(problem, [...(affected.get(problem) ?? []), name])
  }
  const warnings = Array.from(affected, ([problem, names]) => {
    const more = names.length > NAMES_SHOWN_MAX ? ` and ${names.length - NAMES_SHOWN_MAX} more` : ''
    return `The links to ${names.sort().slice(0, NAMES_SHOWN_MAX).join(', ')}${more} ${problem}`
  })
  if (own.includes('certificate') && own.length > 1)
    warnings.push('Nodes without a certificate are accepted: remove rpc.encryption: mixed once all nodes have rpc.tls')
  return { links, warnings }
}

function shownProtection(own: readonly Protection[], peer: MemberRecord): Protection | 'local' | 'incompatible' {
  const protection = commonProtection(own, announcedProtections(peer))
  if (protection === null) return 'incompatible'
  const host = parseEndpoint(rpcAddressOf(peer) ?? peer.address, 1)?.host ?? ''
  return protection !== 'certificate' && isLoopback(normalIp(host)) ? 'local' : protection
}

function remedyForPlain(own: readonly Protection[], hasSecret: boolean): string {
  if (!hasSecret) return 'set cluster.secret or rpc.tls on all nodes'
  if (!own.includes('secret')) return 'rpc.encryption is off on this node'
  return 'rpc.encryption is off there'
}
