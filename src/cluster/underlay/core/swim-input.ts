import type { Command } from './effects.ts'
import type { Address } from './member.ts'
import type { Packet } from './message.ts'

/** The inputs of the SWIM state machine. */
export type SwimInput =
  | Command
  /** A datagram from our cluster. */
  | { type: 'packet'; from: Address; packet: Packet }
  /** A TCP request. The response appears in `answers` with the same `request` number. */
  | { type: 'request'; request: number; packet: Packet }
  /** The response to a TCP exchange, or null if it failed. */
  | { type: 'exchanged'; exchange: number; packet: Packet | null }
  /**
   * The addresses to contact. A seed is pinged whenever it is not a live member, and a remembered peer only while no
   * other member is alive.
   */
  | { type: 'contacts'; seeds: readonly Address[]; peers: readonly Address[] }
  /** Starts a full state exchange (push/pull) with this address. */
  | { type: 'visit'; address: Address }
