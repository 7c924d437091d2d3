import type { NodeId } from '../../../domain/ids.ts'
import type { Address, ClusterId, Metadata, UnderlayMember } from './member.ts'

/**
 * An input to the SWIM state machine (`Swim`). The membership layer around it (`Underlay`) accepts the same inputs and
 * passes them on unchanged.
 */
export type Command =
  /**
   * Runs the membership protocol's timers that are due. The I/O driver sends this input at the time returned by
   * `deadlineMs()`.
   */
  | { type: 'tick' }
  /** The peer's kernel has accepted the connection of an {@link Exchange}. */
  | { type: 'connected'; exchange: number }
  /**
   * Reports event loop lag that the driver has measured, so that the failure detector allows for this node's own
   * stalls. The detector may already have noticed the same stall from a late tick, and then counts it only once.
   */
  | { type: 'lag'; lagMs: number }
  /** Changes this node's address or metadata. Omitted fields keep their values. */
  | { type: 'update'; address?: Address; metadata?: Metadata }
  /** A higher layer has lost its connection to the given member, so the failure detector probes that member next. */
  | { type: 'probe-next'; host: NodeId }
  /**
   * Sends a payload of at most 65,535 bytes to the state gossip layer (the overlay) of another node. Dropped if that
   * node is dead or has left.
   */
  | { type: 'send'; to: NodeId; payload: Uint8Array }
  /**
   * Announces a shutdown. With `forever`, the node leaves permanently and is not probed again. Otherwise it is expected
   * to restart.
   */
  | { type: 'leave'; forever: boolean }

/** A UDP datagram to send. */
export interface Datagram {
  to: Address
  bytes: Uint8Array
}

/**
 * A TCP request that the membership state machine asks its driver to send to a peer: connect and send one frame.
 * - If `answered` is true, the driver reads one frame in reply and passes it back as an `exchanged` input. After a
 * failure or timeout it passes null.
 * - If `answered` is false, the driver closes the connection after sending and reports nothing.
 */
export interface Exchange {
  exchange: number
  to: Address
  bytes: Uint8Array
  answered: boolean
  timeoutMs: number
  /** If not 0, the driver reports the established connection as a `connected` input, and waits this much longer. */
  graceMs: number
}

/**
 * The reply that the driver must send to a membership request that a peer made over TCP. If `bytes` is null, the driver
 * closes the connection without replying.
 */
export interface ExchangeResponse {
  request: number
  bytes: Uint8Array | null
}

export type MembershipEvent =
  /** A cluster member was seen for the first time. */
  | { type: 'joined'; host: UnderlayMember }
  /** The member is alive again after being in the state `suspect`, `dead` or `left`. */
  | { type: 'alive'; host: UnderlayMember; previous: UnderlayMember }
  | { type: 'suspect'; host: UnderlayMember; by: NodeId }
  /** The member was declared dead by the node `by`. A member that stops cleanly declares itself dead. */
  | { type: 'dead'; host: UnderlayMember; by: NodeId }
  | { type: 'left'; host: UnderlayMember }
  /**
   * Another member has restarted: a new process uses its node id. If the member also becomes alive again, the
   * `restarted` event is emitted first.
   */
  | { type: 'restarted'; host: UnderlayMember; previous: UnderlayMember }
  /** Another cluster member's address or metadata changed. */
  | { type: 'changed'; host: UnderlayMember; previous: UnderlayMember }
  /** The member was removed from the member list, after a long time in the state `dead` or `left`. */
  | { type: 'forgotten'; host: UnderlayMember }

/**
 * Reports that another running process has this node's id. If this process is the newer of the two, `refused` is true
 * and it sends no further membership messages.
 */
export interface DuplicateId {
  type: 'duplicate-id'
  address: Address
  refused: boolean
}

export type SwimEvent =
  | MembershipEvent
  | DuplicateId
  | { type: 'payload'; from: NodeId; payload: Uint8Array }
  /** This node was reported suspect or dead, and refuted that with this new incarnation. */
  | { type: 'refuted'; incarnation: number; by: NodeId }
  /**
   * SWIM's timers ran late because this process stalled. The timeouts were extended, so that no member is suspected
   * because of the delay.
   */
  | { type: 'stalled'; lateMs: number }
  /** This node has announced its shutdown to the cluster, and sends no further SWIM messages. */
  | { type: 'departed' }

export type BootstrapEvent =
  | DuplicateId
  /**
   * Reports every 10 s why no cluster has formed yet. `sees` is the number of known nodes that are not in a cluster
   * yet, including this node.
   */
  | {
      type: 'waiting'
      reason: 'listening' | 'expecting' | 'seeds-silent' | 'storage-down'
      sees: number
      expect: number
    }
  /** A cluster that is not behind this node's seeds contacts it, and is not joined. Repeated once a minute. */
  | { type: 'ignored-cluster'; address: Address }
  /** All storage nodes of this node's cluster have come back without their data. Repeated once a minute. */
  | { type: 'storage-lost' }
  /** An older cluster has recognized this node as its missing member. See `ClusterIdentity.claimed`. */
  | { type: 'claimed'; address: Address }
  /** This node founded the cluster. */
  | { type: 'formed'; clusterId: ClusterId; formedAtMs: number }
  /** This node joined an existing cluster. */
  | { type: 'adopted'; clusterId: ClusterId; contact: Address }
  /**
   * This node founded a cluster that is still empty, and has found another cluster with the same name that it must join
   * instead. The driver must delete the local cluster's data and confirm that with a `dissolved` input. Until then, the
   * node sends no membership messages.
   */
  | { type: 'dissolve'; clusterId: ClusterId; into: ClusterId; contact: Address }
  /**
   * This node has found a second cluster with the same name. The two cannot be merged, because that would require
   * deleting the data of one of them. The event is repeated once a minute.
   */
  | { type: 'refused-cluster'; clusterId: ClusterId; address: Address; name: string | null }

export type UnderlayEvent = SwimEvent | BootstrapEvent
