import type { NodeId } from '../../../domain/ids.ts'
import type { Address, ClusterId, MemberRecord, MemberState } from './member.ts'

/** The messages of the membership protocol. They are the same over UDP and TCP. */
export type Message =
  Ping | PingRequest | Ack | Nack | Alive | Accusation | Left | PushPull | StateMessage | Hello | Payload

export interface Ping {
  type: 'ping'
  seq: number
  /** The id of the node that should acknowledge the ping. Other nodes ignore it. If empty, any node replies. */
  target: NodeId | ''
}

/** Asks the receiver to ping `target` on the sender's behalf (SWIM's indirect probe). */
export interface PingRequest {
  type: 'ping-req'
  seq: number
  target: NodeId
  address: Address
}

export interface Ack {
  type: 'ack'
  seq: number
  /** The node that was pinged, even if an intermediary relays the ack. */
  id: NodeId
}

/**
 * Sent by the intermediary of an indirect probe if the target did not reply. It shows that the intermediary is
 * reachable.
 */
export interface Nack {
  type: 'nack'
  seq: number
}

export interface Alive {
  type: 'alive'
  record: MemberRecord
}

export interface Accusation {
  type: 'suspect' | 'dead'
  id: NodeId
  incarnation: number
  /**
   * The node that makes this `suspect` or `dead` report. If a node reports itself as `dead`, it is shutting down
   * cleanly and is expected to return.
   */
  by: NodeId
}

/** A node's announcement that it is leaving the cluster permanently. */
export interface Left {
  type: 'left'
  id: NodeId
  incarnation: number
}

/** Starts a full state exchange over TCP. It is followed by one `state` message per member, including the sender. */
export interface PushPull {
  type: 'push-pull'
}

export interface StateMessage {
  type: 'state'
  record: MemberRecord
  state: MemberState
  incarnation: number
  /** How long the member has had the SWIM state (such as suspect or dead) that this message reports, in seconds. */
  ageSeconds: number
}

/**
 * The discovery message. Nodes without a cluster use it to find one, and clusters with the same name use it to detect
 * each other. See bootstrap.ts.
 */
export interface Hello {
  type: 'hello'
  address: Address
  /**
   * The sequence number of this discovery message. The sender increments it for each round of discovery messages since
   * its process started. The recipient returns it in `echo`.
   */
  seq: number
  /**
   * Echoes the sequence number of the last discovery message that the sender received from the recipient, or 0 if there
   * was none.
   */
  echo: number
  /** The node that the sender supports as founder of a new cluster. Empty if it sees no candidate. */
  supports: NodeId | ''
  /**
   * The sender's `cluster.expect` setting: how many nodes must meet to form a cluster. 0 means unset, in which case the
   * sender cannot be the founder.
   */
  expect: number
  /**
   * How many nodes the sender has discovered that belong to no cluster yet, counting the sender itself. `digest` is a
   * hash of those nodes' ids.
   */
  sees: number
  digest: number
  /** When the sender's cluster formed, in ms since 1970. 0 if it has none. */
  formedAtMs: number
  /**
   * True if the sender's cluster has never had a second member and holds no user data. Such a cluster may be wiped, so
   * that its node can join another one.
   */
  fresh: boolean
  /** True if the sender wants a discovery message in reply. */
  wantsReply: boolean
  /**
   * The addresses of other nodes that the sender knows and that have not joined a cluster yet, at most {@link
   * KNOWN_MAX}.
   */
  known: readonly Address[]
  /**
   * The recipient replies only if the sender is one of its seeds. This field and those below are extensions that older
   * releases skip. No feature gate can guard them, because a node without a cluster has no gates.
   */
  onlyIfSeed?: true
  /**
   * Set by a member without a storage role, which admits no node itself. `known` then lists the live storage nodes, and
   * `sees` counts all of them. `storage-lost` means that every one has come back without its data.
   */
  referral?: 'storage' | 'storage-lost'
  /** A hash of the name of a sender that has a storage role. */
  nameHash?: number
  /**
   * The name of a sender that has a cluster, for display only. Releases before 0.6.0 skip it. It has no feature gate,
   * because its readers are in other clusters.
   */
  name?: string
  /** The sender's cluster has a quorum, and misses a storage node with the recipient's name and address. */
  claimsRecipient?: true
}

/** Opaque bytes that SWIM carries for the state replication layer above it (the overlay). */
export interface Payload {
  type: 'payload'
  bytes: Uint8Array
}

/** The sender of a ping that only tests an address. Any node acknowledges it, whatever its cluster, and records nothing. */
export const PROBE_SENDER = 'probe' as NodeId

export const KNOWN_MAX = 16
/**
 * Maximum size of the body of a membership protocol message, including any payload. The limit exists because the length
 * field has 16 bits. Exceeding it fails an assertion.
 */
export const MESSAGE_BYTES_MAX = 65_535
/**
 * Largest payload that always fits into one datagram. A payload that does not fit is sent over its own TCP connection.
 */
export const PAYLOAD_DATAGRAM_BYTES = 1_150

/** The header of every packet of the membership protocol. */
export interface Header {
  clusterName: string
  /** The id of the sender's cluster. Empty while the sender has not joined or formed one. */
  clusterId: ClusterId | ''
  sender: NodeId
  generation: number
}

export interface Packet extends Header {
  messages: Message[]
  /** Number of messages in this SWIM packet that were skipped, because this release does not know their type. */
  unknown: number
}
