import type { Command } from './effects.ts'
import type { Address } from './member.ts'
import type { Packet } from './message.ts'

/** The inputs of the SWIM state machine. */
export type SwimInput =
  | Command
  /** A UDP gossip packet from a node of this cluster. */
  | { type: 'packet'; from: Address; packet: Packet }
  /**
   * A gossip request has arrived over TCP. `request` is a number that identifies it. The state machine adds the
   * response to its `answers` list under that number.
   */
  | { type: 'request'; request: number; packet: Packet }
  /** The response to a gossip request sent over TCP, or null if the request failed. */
  | { type: 'exchanged'; exchange: number; packet: Packet | null }
  /**
   * Sets the addresses through which this node finds the cluster. `seeds` come from the configuration, and each is
   * pinged whenever it is not a live member. `peers` are the members remembered from before a restart, and are pinged
   * only while this node knows no other live member.
   */
  | { type: 'contacts'; seeds: readonly Address[]; peers: readonly Address[]; missing?: readonly Address[] }
  /** Starts a full state exchange (push/pull) with this address. */
  | { type: 'visit'; address: Address }
