/**
 * If the RPC connection to a node is down for this many ms, other nodes take over its share of the registry of
 * connected clients. That allows three reconnect attempts, so a single connection reset moves nothing.
 */
const BROKEN_MS = 400

/**
 * Tracks which nodes are reachable for looking up where a client is connected. It watches RPC connections as well as
 * gossip, because a connection breaks immediately while gossip takes seconds to declare a node dead. Times are
 * monotonic ms.
 */
export class ReachableMembers {
  #members: readonly string[] = []
  #lastReported = ''
  readonly #brokeMs = new Map<string, number>()

  setMembers(members: readonly string[]): void {
    this.#members = members
    for (const node of this.#brokeMs.keys()) if (!members.includes(node)) this.#brokeMs.delete(node)
  }

  /** Records that the RPC link to a node broke or that an attempt to reconnect failed. */
  broke(node: string, nowMs: number): void {
    if (this.#members.includes(node) && !this.#brokeMs.has(node)) this.#brokeMs.set(node, nowMs)
  }

  opened(node: string): void {
    this.#brokeMs.delete(node)
  }

  /** Whether all links work, so that the reachable members cannot change merely because time passes. */
  get isSteady(): boolean {
    return this.#brokeMs.size === 0
  }

  /** Returns the reachable members, or null if they have not changed since the last call. */
  changed(nowMs: number): readonly string[] | null {
    const reached = this.#members.filter((node) => nowMs - (this.#brokeMs.get(node) ?? nowMs) < BROKEN_MS)
    if (reached.join() === this.#lastReported) return null
    this.#lastReported = reached.join()
    return reached
  }
}
