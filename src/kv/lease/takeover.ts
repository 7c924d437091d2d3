import type { NodeIncarnation } from './contract.ts'

/**
 * How long in ms a node may go without renewing its right to serve sessions before it is treated as failed. Applies
 * only while one of its clients is waiting to reconnect through another node.
 */
export const SILENT_MS = 3_000
/**
 * How long in ms a node may keep serving its clients after it sent its last successful lease renewal. After that, it
 * suspends their connections.
 *
 * This must be below {@link SILENT_MS}, after which the Raft leader may declare the node failed. The difference allows
 * for 2 % of clock drift and 500 ms of undetected machine sleep.
 */
export const ACTIVE_MS = 2_400
/**
 * How many ms a Raft leader waits before it declares an unresponsive node failed, counted from the commit of a client's
 * takeover request.
 *
 * The node may only have seemed unresponsive because the leader itself was cut off. The commit proves that the leader
 * is connected again, and a healthy node then renews its lease within this time.
 */
export const GRACE_MS = 750

/**
 * Decides when a Raft leader declares a node failed, so that the node's clients can resume their sessions elsewhere.
 *
 * To serve sessions, a node must keep renewing a lease from that leader. A node that stops renewing normally has until
 * the lease expires to recover. It is declared failed sooner if one of its clients is reconnecting through another
 * node.
 *
 * An instance covers one Raft term. Times are monotonic ms.
 */
export class Takeovers {
  /**
   * The earliest monotonic time from which a node's failure to renew its lease is counted. The Raft leader may have
   * missed renewals before this time.
   */
  #startMs: number
  readonly #lastRequestMs = new Map<string, number>()
  readonly #wanted = new Map<string, { incarnation: number; sinceMs: number }>()

  constructor(nowMs: number) {
    this.#startMs = nowMs
  }

  /**
   * Restarts the timeouts after which nodes that do not renew their leases are declared failed. Call it when the
   * range's boundaries have changed, or when this Raft leader could not receive requests.
   */
  restart(nowMs: number): void {
    this.#startMs = nowMs
  }

  /**
   * Records that a node has asked to renew its lease to serve sessions, which shows that it is alive. Must be called
   * before the request is granted.
   */
  requested(host: string, nowMs: number): void {
    this.#lastRequestMs.set(host, Math.max(nowMs, this.#lastRequestMs.get(host) ?? nowMs))
    this.#wanted.delete(host)
  }

  /** Whether a client waits for a node that has not renewed its lease since. */
  get isPending(): boolean {
    return this.#wanted.size > 0
  }

  /**
   * Records that a client has reconnected to another node and is waiting for its previous node, `host`, to release its
   * session. `incarnation` identifies that run of `host`.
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
