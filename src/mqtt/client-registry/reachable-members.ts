/**
 * The client registry records where each client is connected, and each node manages a part of it. Other nodes take over
 * a node's part once the RPC connection to it has been down for this many ms. That allows three reconnect attempts, so
 * a single connection reset reassigns nothing.
 */
const BROKEN_MS = 400

/**
 * Tracks which nodes can be reached for the client registry, the record of where each client is connected. Gossip takes
 * seconds to declare a failed node dead, but the RPC connection to it breaks immediately. This class therefore watches
 * both. Times are monotonic milliseconds.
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

  /** Returns the reachable members, or null if they have not changed since the last call. */
  changed(nowMs: number): readonly string[] | null {
    const reached = this.#members.filter((node) => nowMs - (this.#brokeMs.get(node) ?? nowMs) < BROKEN_MS)
    if (reached.join() === this.#lastReported) return null
    this.#lastReported = reached.join()
    return reached
  }
}
