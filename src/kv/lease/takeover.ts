import type { NodeIncarnation } from './contract.ts'

/**
 * The feature gate for fast session takeover. Once it is enabled, a node that cannot renew its lease stops serving its
 * sessions after {@link ACTIVE_MS}. A range leader may then safely fence it (treat it as failed) after the longer
 * {@link SILENT_MS}.
 */
export const FAST_TAKEOVER = 'fast-takeover'

/**
 * How long in ms a node may go without renewing its session lease before it is fenced (treated as failed). Applies only
 * while a client on another node is waiting to take over one of its sessions.
 */
export const SILENT_MS = 3_000
/**
 * Each granted lease request lets a node serve a range's sessions for this many ms, counted from when it sent the
 * request. After that, the node suspends those clients' connections until the next grant. The value is below {@link
 * SILENT_MS}, after which the leader may treat the node as failed. The margin covers 2 % of clock drift and 500 ms of
 * undetected machine sleep.
 */
export const ACTIVE_MS = 2_400
/**
 * The minimum wait in ms before the leader treats a node that has stopped renewing its lease as failed (fences it). The
 * wait starts when the leader commits a client's request to take over one of that node's sessions.
 *
 * The leader itself may have been cut off, in which case the node is healthy. The commit proves that the leader has a
 * quorum again, and a healthy node then renews its lease within this time.
 */
const GRACE_MS = 750

/**
 * A node needs a lease from a range's leader to serve that range's sessions. This class decides when the leader treats
 * a node as failed (fences it) before the lease has expired. An instance covers one Raft term. Times are monotonic ms.
 *
 * A node that stops renewing its lease is fenced early only if a client wants to take over one of its sessions.
 * Otherwise the node has until the lease expires to recover, and then loses no connection.
 */
export class Takeovers {
  /**
   * The monotonic time at which this leader began to track lease renewals. Time before it does not count towards
   * treating a node as failed, because the leader may have missed that node's earlier renewals.
   */
  #startMs: number
  readonly #lastRequestMs = new Map<string, number>()
  readonly #wanted = new Map<string, { incarnation: number; sinceMs: number }>()

  constructor(nowMs: number) {
    this.#startMs = nowMs
  }

  /**
   * The leader measures how long each node has gone without renewing its lease, in order to detect failed nodes. This
   * restarts the measurement for all nodes. Call it when the range's boundaries have changed, or when this leader could
   * not receive requests.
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
   * Records that a client has reconnected to another node and is waiting for its session, which the node `host` still
   * holds. `incarnation` identifies the process of `host` that holds it.
   */
  wanted(host: string, incarnation: number, nowMs: number): void {
    if (this.#wanted.get(host)?.incarnation !== incarnation) this.#wanted.set(host, { incarnation, sinceMs: nowMs })
  }

  /**
   * Returns the nodes that the leader can now treat as failed (fence) without waiting for their leases to expire. Such
   * a node has stopped renewing its lease while a client waits to take over one of its sessions. Each node is returned
   * only once.
   */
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
