import type { NodeIncarnation } from './contract.ts'

/**
 * The feature gate for fast session takeover. Once it is enabled, every node suspends its sessions {@link ACTIVE_MS}
 * after its last granted lease request, so a leader may safely fence a node after {@link SILENT_MS} without a request.
 */
export const FAST_TAKEOVER = 'fast-takeover'

/**
 * How long in ms a node may send no lease request before it is fenced, if a client on another node is waiting for one
 * of its sessions.
 */
export const SILENT_MS = 3_000
/**
 * How long in ms a node may serve its sessions after sending a lease request that was granted. After that, it suspends
 * their connections until the next grant. The value is below {@link SILENT_MS} by a margin that covers 2 % of clock
 * drift and 500 ms of undetected machine sleep.
 */
export const ACTIVE_MS = 2_400
/**
 * Minimum time in ms between the commit of a session takeover request and the fencing of the node that holds the
 * session. It keeps a leader that was itself cut off from fencing healthy nodes: the commit proves that the leader has
 * a quorum, and a live node sends a lease request within this time.
 */
const GRACE_MS = 750

/**
 * Decides, for one term of a range's leader, which nodes to fence before their leases expire. Times are monotonic ms.
 *
 * A node is fenced early only on demand. While no client asks for one of its sessions, it can be silent for the whole lease
 * and resume without losing a connection.
 */
export class Takeovers {
  /**
   * The monotonic time from which this leader measures how long a node has sent no lease request. It may not know of
   * requests that were granted before that time.
   */
  #startMs: number
  readonly #lastRequestMs = new Map<string, number>()
  readonly #wanted = new Map<string, { incarnation: number; sinceMs: number }>()

  constructor(nowMs: number) {
    this.#startMs = nowMs
  }

  /**
   * Restarts the timers that measure how long each node has sent no lease request. Call it when the range's boundary
   * changed, or when this leader could not receive requests.
   */
  restart(nowMs: number): void {
    this.#startMs = nowMs
  }

  /** Records that a node's lease request arrived. Must be called before the request is granted. */
  requested(host: string, nowMs: number): void {
    this.#lastRequestMs.set(host, nowMs)
    this.#wanted.delete(host)
  }

  /**
   * Records that a client on another node is waiting to take over a session that this incarnation of `host` still
   * holds.
   */
  wanted(host: string, incarnation: number, nowMs: number): void {
    if (this.#wanted.get(host)?.incarnation !== incarnation) this.#wanted.set(host, { incarnation, sinceMs: nowMs })
  }

  /** Returns the nodes that may now be fenced before their leases expire. Each node is returned only once. */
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
