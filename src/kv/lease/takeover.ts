import type { NodeIncarnation } from './contract.ts'

/** Feature gate: every node suspends its sessions after {@link ACTIVE_MS}, so a leader may fence after {@link SILENT_MS}. */
export const FAST_TAKEOVER = 'fast-takeover'

/** A node that has sent no lease request for this long is fenced if a client waits for one of its sessions. */
export const SILENT_MS = 3_000
/**
 * A node acts on its sessions only this long after a request that was granted. Then it suspends their connections until
 * the next grant. The difference to {@link SILENT_MS} covers 2 % of clock drift and 500 ms of undetected machine sleep.
 */
export const ACTIVE_MS = 2_400
/**
 * Minimum time from a committed takeover request to the fence. The commit shows that the leader has a quorum, and a live
 * node sends a lease request within this time, so a leader that was itself cut off does not fence healthy nodes.
 */
const GRACE_MS = 750

/**
 * Decides, for one term of a range's leader, which nodes to fence before their leases expire. Times are monotonic ms.
 *
 * A node is fenced early only on demand. While no client asks for one of its sessions, it can be silent for the whole lease
 * and resume without losing a connection.
 */
export class Takeovers {
  /** Requests that were granted before this time may be unknown to this leader. */
  #startMs: number
  readonly #lastRequestMs = new Map<string, number>()
  readonly #wanted = new Map<string, { incarnation: number; sinceMs: number }>()

  constructor(nowMs: number) {
    this.#startMs = nowMs
  }

  /** Counts silence from now: the range's boundary changed, or this leader could not receive requests. */
  restart(nowMs: number): void {
    this.#startMs = nowMs
  }

  /** A lease request arrived. Must be called before the request is granted. */
  requested(host: string, nowMs: number): void {
    this.#lastRequestMs.set(host, nowMs)
    this.#wanted.delete(host)
  }

  /** A client on another node waits for a session that this incarnation holds. */
  wanted(host: string, incarnation: number, nowMs: number): void {
    if (this.#wanted.get(host)?.incarnation !== incarnation) this.#wanted.set(host, { incarnation, sinceMs: nowMs })
  }

  /** Returns the nodes that may be fenced now, each once. */
  takeDue(nowMs: number): NodeIncarnation[] {
    const due: NodeIncarnation[] = []
    for (const [host, { incarnation, sinceMs }] of this.#wanted) {
      const silentSinceMs = Math.max(this.#startMs, this.#lastRequestMs.get(host) ?? this.#startMs)
      if (nowMs < silentSinceMs + SILENT_MS || nowMs < sinceMs + GRACE_MS) continue
      this.#wanted.delete(host)
      due.push({ host, incarnation })
    }
    return due
  }
}
