import type { Command } from './effects.ts'
import type { Address } from './member.ts'
import type { Packet } from './message.ts'

/** The inputs of the SWIM state machine. */
export type SwimInput =
  | Command
  /** A UDP gossip packet from a node of this cluster. */
  | { type: 'packet'; from: Address; packet: Packet }
  /**
   * A gossip request that arrived over TCP. The state machine puts its response in its `answers` output, under the same
   * `request` number.
   */
  | { type: 'request'; request: number; packet: Packet }
  /** The response to a gossip request sent over TCP, or null if the request failed. */
  | { type: 'exchanged'; exchange: number; packet: Packet | null }
  /**
   * The addresses to contact: the configured seeds, and the peers remembered from the last run. A seed is pinged
   * whenever it is not a live member. The peers are pinged only while this node knows no other live member.
   */
  | { type: 'contacts'; seeds: readonly Address[]; peers: readonly Address[] }
  /** Starts a full state exchange (push/pull) with this address. */
  | { type: 'visit'; address: Address }
