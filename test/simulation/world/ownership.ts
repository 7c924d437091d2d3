import type { ClientConnection } from './client-connection.ts'

/** Duplicate connections without a session or will must be resolved within this time after a partition heals, in ms. */
export const MEET_MS = 5_000

/**
 * Checks from the broker's packets which connection is active for a client id (M4). If the inbox service tracks both
 * connections (persistent sessions and wills), the older one must never act after the CONNACK of the newer one.
 * Otherwise each side of a partition may have one, and after it heals the nodes' clocks decide which one remains.
 */
export class Ownership {
  /** The latest connection that the inbox service tracks, by the time of its CONNACK. */
  #kept: ClientConnection | null = null
  /** The connection that acted last, tracked or not. */
  #last: ClientConnection | null = null
  #lastMs = 0

  /** Records that the broker sends the CONNACK of `link`. */
  owned(link: ClientConnection, nowMs: number): void {
    if (link.kept) this.#kept = link
    this.#last = link
    this.#lastMs = nowMs
  }

  /**
   * Checks a packet that the broker sends on `link`. Returns the connection that should have replaced it, or null if
   * the packet is allowed.
   * @param metMs how long all nodes have been up and connected to each other
   */
  acts(link: ClientConnection, nowMs: number, metMs: number): ClientConnection | null {
    const [kept, last] = [this.#kept, this.#last]
    if (link.kept && kept !== null && link.ownsSinceMs! < kept.ownsSinceMs!) return kept
    if (last !== null && last !== link && nowMs - this.#lastMs < metMs - MEET_MS) return last
    this.#last = link
    this.#lastMs = nowMs
    return null
  }
}
