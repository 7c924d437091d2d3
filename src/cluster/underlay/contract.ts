/** The public interface of the underlay (the SWIM membership layer), and the options of its driver. */

import type { Logger } from '../../base/logging.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import type { NodeId } from '../../domain/ids.ts'
import type {
  ClusterFacts,
  ClusterIdentity,
  MemberRecord,
  Metadata,
  NodeProfile,
  SwimOptions,
  UnderlayEvent,
  UnderlayMember,
} from './core/index.ts'

/**
 * The membership events that listeners receive. Application payloads are excluded, because they are delivered through
 * `onPayload`.
 */
export type UnderlayNotice = Exclude<UnderlayEvent, { type: 'payload' }>

/**
 * The local view of the cluster's membership. It is only eventually consistent, so no safety-critical decision may
 * depend on it. All methods are synchronous.
 */
export interface UnderlayPort {
  /** This node's member record. */
  readonly self: MemberRecord
  /**
   * The identity of this node's cluster. Null before the node has joined a cluster, and while it switches to another.
   */
  readonly cluster: ClusterIdentity | null
  /** Returns all other members. Those that are dead or have left stay listed for a day. */
  members(): UnderlayMember[]
  member(host: NodeId): UnderlayMember | null
  /**
   * Calls `listener` for each change, after `members()` reflects it. The listener must not throw. Returns a function
   * that removes it.
   */
  on(listener: (notice: UnderlayNotice) => void): () => void
  /** Replaces this node's metadata, which may be at most METADATA_BYTES_MAX (512) bytes. */
  setMetadata(metadata: Metadata): void
  /**
   * Sends an application payload of up to PAYLOAD_BYTES_MAX bytes to another node: in a datagram up to
   * PAYLOAD_DATAGRAM_BYTES, otherwise over TCP. Payloads may be lost, duplicated or reordered. They are dropped and
   * counted unless the destination is alive or suspect. The bytes are copied before the call returns.
   */
  sendPayload(to: NodeId, payload: Uint8Array): void
  /**
   * Registers the only receiver of the application payloads that other nodes send. The receiver may keep the bytes. A
   * second call fails an assertion.
   */
  onPayload(receiver: (from: NodeId, payload: Uint8Array) => void): void
  /** Reports that a higher layer has lost its connection to a node, which is then probed next. */
  probeNext(host: NodeId): void
}

export interface UnderlayDriverOptions {
  /** `cluster.name`: at most 64 printable ASCII characters. */
  clusterName: string
  /**
   * `cluster.host`: the IP address or host name to listen on, for UDP and TCP. `0.0.0.0` means all IPv4 addresses, and
   * `::` all addresses.
   */
  host: string
  /** `cluster.port`. 0 picks a free port. */
  port: number
  /**
   * `cluster.advertise`: the address that other nodes use, as `host`, `host:port` or `[ip6]:port`. Null means the
   * listen address or, if that is a wildcard, the one of this host's addresses that its peers reach.
   */
  advertise: string | null
  /**
   * `cluster.seeds`: each is `host:port`, `[ip6]:port`, or `host` with our own port. A name expands to all its
   * addresses.
   */
  seeds: readonly string[]
  /** `cluster.expect`: how many nodes must find each other before they form a new cluster, or 0 if unset. */
  expect: number
  /** Default: a storage node without a name. */
  profile?: NodeProfile | undefined
  /** `cluster.secret`: up to 8 secrets. The first encrypts, and all decrypt. Without any, packets are not encrypted. */
  secrets: readonly string[]
  /** `cluster.insecure`: allows listening on a non-loopback address without a secret. */
  insecure: boolean
  /**
   * True if nodes authenticate their RPC connections with mutual TLS. A node may then listen on a non-loopback address
   * even if no cluster secret is configured.
   */
  mutualTls: boolean
  /** The node id, stored in the data directory. */
  hostId: NodeId
  /** Path of the file in the data directory that holds the persistent membership state. */
  statePath: string
  metadata: Metadata
  /**
   * Whether the node holds user data at start-up. Only a node without user data may discard a cluster that it formed
   * alone, in order to join an older one.
   */
  userData: boolean
  /** Read when two clusters meet, to decide whether one of them is a member of the other that has lost its disk. */
  facts?: () => ClusterFacts
  /**
   * Called when this node has formed a cluster on its own, and then discovers an older one. Deletes the node's own
   * cluster, so that it can join the older one. If the node holds user data, it deletes nothing and resolves with
   * false, and the two clusters stay separate.
   */
  dissolve: () => Promise<boolean>
  /**
   * Called if another process uses this node's id, or the membership state cannot be written to disk. The membership
   * layer has then stopped.
   */
  fatal: (error: Error) => void
  log: Logger
  clock: Clock
  random: Random
  /** Overrides of the default SWIM parameters (`LAN`), for tests. */
  swim?: Partial<SwimOptions>
  /** Resolves a name to all its addresses, and throws if there are none. Defaults to the system resolver. */
  resolve?: (name: string) => Promise<string[]>
}
