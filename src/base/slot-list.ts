/**
 * Things that come and go by the thousand, such as connections, in the order in which they came.
 *
 * A `Set` of them would do, but for its garbage: V8 keeps a long-lived table among the old objects, and leaves each table that it
 * outgrows there with its entries, until the next full collection. What was in it then is copied twice and kept for
 * minutes. Here the table holds a {@link Slot}, which is emptied (bench: `isolation`).
 */
export class Roster<Item extends object> implements Iterable<Item> {
  readonly #slots = new Set<Slot<Item>>()

  get size(): number {
    return this.#slots.size
  }

  /** Returns what takes it out again. */
  add(item: Item): () => void {
    const slot: Slot<Item> = { item }
    this.#slots.add(slot)
    return () => {
      slot.item = null
      this.#slots.delete(slot)
    }
  }

  /** May be gone through while it changes: what comes meanwhile is seen, what has gone is not. */
  *[Symbol.iterator](): Generator<Item, void> {
    for (const { item } of this.#slots) yield item!
  }

  /** The same, without the generator's garbage: for who goes through all, again and again. */
  slots(): Iterator<Readonly<Slot<Item>>> {
    return this.#slots.values()
  }
}

/** What a long-lived table holds instead of a short-lived item; emptied where the entry is deleted. See {@link Roster}. */
export interface Slot<Item> {
  item: Item | null
}
