import type { NodeIncarnation } from './contract.ts'

/**
 * The feature gate that lets clients take over their sessions quickly from an unresponsive node. Once it is enabled, a
 * node that has had no confirmation from a range's leader for {@link ACTIVE_MS} stops serving that range's sessions.
 * The leader can therefore safely declare the node failed after the longer {@link SILENT_MS}.
 */
export const FAST_TAKEOVER = 'fast-takeover'

/**
 * How long in ms a node may go without renewing its session lease before it is fenced (treated as failed). Applies only
 * while a client on another node is waiting to take over one of its sessions.
 */
export const SILENT_MS = 3_000
/**
 * How long in ms a node may serve a range's sessions after sending a lease request that the range's leader grants.
 * Without a further grant, the node then suspends those clients' connections.
 *
 * The value must be below {@link SILENT_MS}, after which the leader may declare the node failed. The difference allows
 * for 2 % of clock drift and 500 ms of undetected machine sleep.
 */
export const ACTIVE_MS = 2_400
/**
 * After a client asks to take over its session from an unresponsive node, the range's leader waits at least this many
 * ms before it declares that node failed. The wait starts when the client's request is committed.
 *
 * The reason is that the node may be healthy, and only looked unresponsive because the leader itself was cut off. The
 * commit proves that the leader is connected again. A healthy node then renews its lease within this time.
 */
const GRACE_MS = 750

/**
 * Decides when a range's leader declares a node failed (fences it), so that the node's clients can resume their
 * sessions elsewhere. A node must keep renewing a lease from that leader in order to serve the range's sessions.
 *
 * If a node stops renewing and a client wants to take over one of its sessions, it is fenced before the lease expires.
 * Otherwise it has until the lease expires to recover, and then loses no connection.
 *
 * An instance covers one Raft term. Times are monotonic ms.
 */
export class Takeovers {
  /**
   * The leader declares a node failed if the node does not renew its lease for too long. That silence is counted from
   * this monotonic time at the earliest, because the leader may have missed renewals before it.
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

  /**
   * Records that a node has asked to renew its lease to serve sessions, which shows that it is alive. Must be called
   * before the request is granted.
   */
  requested(host: string, nowMs: number): void {
    this.#lastRequestMs.set(host, nowMs)
    this.#wanted.delete(host)
  }

  /**
   * Records that a client is waiting for the node `host` to release its session, because the client has reconnected to
   * a different node. `incarnation` identifies the run of `host` that holds the session.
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
