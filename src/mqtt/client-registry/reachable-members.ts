/** A link that was only reset is dialled three times meanwhile: no claims move for that. */
const BROKEN_MS = 400

/**
 * The members that this node can talk to. Gossip takes seconds to call a node dead; the link to it breaks at once, and
 * neither a claim nor a `close` gets there from then on. Times are monotonic ms.
 */
export class Reach {
  #members: readonly string[] = []
  #told = ''
  readonly #brokeMs = new Map<string, number>()

  setMembers(members: readonly string[]): void {
    this.#members = members
    for (const node of this.#brokeMs.keys()) if (!members.includes(node)) this.#brokeMs.delete(node)
  }

  /** The link broke, or another attempt to open it failed. */
  broke(node: string, nowMs: number): void {
    if (this.#members.includes(node) && !this.#brokeMs.has(node)) this.#brokeMs.set(node, nowMs)
  }

  opened(node: string): void {
    this.#brokeMs.delete(node)
  }

  /** Those within reach; null: the same as when last asked. */
  changed(nowMs: number): readonly string[] | null {
    const reached = this.#members.filter((node) => nowMs - (this.#brokeMs.get(node) ?? nowMs) < BROKEN_MS)
    if (reached.join() === this.#told) return null
    this.#told = reached.join()
    return reached
  }
}
