import type { Link } from './client-connection.ts'

/** Connections that leave nothing behind are settled so long after the parts of the cluster have met, in ms. */
export const MEET_MS = 5_000

/**
 * Which connection acts for a client, as the packets of the broker show (M4). Where the inbox service knows both, as it
 * does persistent sessions and wills, the older one never acts after the CONNACK of the later one. Of others there may be
 * one in each part of a cluster that is cut, and one is left when the parts have met: which one, the nodes' clocks say.
 */
export class Ownership {
  /** The last one that is kept, by its CONNACK. */
  #kept: Link | null = null
  /** Who acted last, of any kind. */
  #last: Link | null = null
  #lastMs = 0

  /** The CONNACK of `link` leaves. */
  owned(link: Link, nowMs: number): void {
    if (link.kept) this.#kept = link
    this.#last = link
    this.#lastMs = nowMs
  }

  /**
   * A packet of `link` leaves. Gives the connection for which it should have ended; null: it may.
   * @param metMs for how long all nodes have been there and reached each other
   */
  acts(link: Link, nowMs: number, metMs: number): Link | null {
    const [kept, last] = [this.#kept, this.#last]
    if (link.kept && kept !== null && link.ownsSinceMs! < kept.ownsSinceMs!) return kept
    if (last !== null && last !== link && nowMs - this.#lastMs < metMs - MEET_MS) return last
    this.#last = link
    this.#lastMs = nowMs
    return null
  }
}
