import { compareUtf16 } from '../base/collections/top-k.ts'
import type { PresenceState } from '../domain/presence.ts'

export const OFFLINE_ORDERS = ['longest-offline', 'recently-offline'] as const
export type OfflineOrder = (typeof OFFLINE_ORDERS)[number]

/** A place in a sorted list. It stays valid when its client leaves the list. */
export type Position = Pick<PresenceState, 'timeMs' | 'clientId'>

/** A window holds about 10,000 states with short names. */
const WINDOW_BYTES_MAX = 2 * 1024 * 1024
/** The estimated heap size of a state without its client id and user. */
const STATE_BYTES = 160

/** Collects, from states in any order, the first offline states that follow a position. Its memory is bounded. */
export class OfflineWindow {
  bytes = 0
  readonly #sign: number
  readonly #after: Position | null
  readonly #states: PresenceState[] = []
  /** The first state that did not fit, or null if the window reaches the end of the list. */
  #end: Position | null = null

  constructor(order: OfflineOrder, after: Position | null) {
    this.#sign = order === 'longest-offline' ? 1 : -1
    this.#after = after
  }

  add(state: PresenceState): void {
    if (this.#after !== null && this.#compare(state, this.#after) <= 0) return
    if (this.#end !== null && this.#compare(state, this.#end) >= 0) return
    this.#states.push(state)
    this.bytes += bytesOf(state)
    if (this.bytes > 1.5 * WINDOW_BYTES_MAX) this.trim()
  }

  /** Sorts the states, and drops those that do not fit. Call it after the last {@link add}. */
  trim(): void {
    this.#states.sort(this.#compare)
    while (this.bytes > WINDOW_BYTES_MAX) {
      const dropped = this.#states.pop()!
      this.bytes -= bytesOf(dropped)
      this.#end = dropped
    }
  }

  /**
   * Returns up to `limit` states that follow `after`, or null if the window begins later. `hasMore` is false only at
   * the end of the whole list.
   */
  page(after: Position | null, prefix: string, limit: number): { clients: PresenceState[]; hasMore: boolean } | null {
    if (this.#after !== null && (after === null || this.#compare(after, this.#after) < 0)) return null
    const clients: PresenceState[] = []
    for (const state of this.#states) {
      if ((after !== null && this.#compare(state, after) <= 0) || !state.clientId.startsWith(prefix)) continue
      if (clients.length === limit) return { clients, hasMore: true }
      clients.push(state)
    }
    return { clients, hasMore: this.#end !== null }
  }

  /** Client ids break ties, because all clients of a fenced node can have the same time. */
  readonly #compare = (a: Position, b: Position): number =>
    this.#sign * (a.timeMs - b.timeMs) || compareUtf16(a.clientId, b.clientId)
}

function bytesOf({ clientId, user }: PresenceState): number {
  return STATE_BYTES + 2 * (clientId.length + user.length)
}
