/**
 * An insertion-ordered collection for short-lived items with high churn, such as connections.
 *
 * A plain `Set` would keep removed items in memory for minutes. When a long-lived `Set` grows, V8 leaves its previous
 * hash table in the old generation until the next full collection, and that table still refers to the items. Here the
 * table refers only to a wrapper ({@link Slot}), which is cleared when its item is removed (benchmark: `isolation`).
 */
export class SlotList<Item extends object> implements Iterable<Item> {
  readonly #slots = new Set<Slot<Item>>()

  get size(): number {
    return this.#slots.size
  }

  /** Adds an item. Returns a function that removes it. */
  add(item: Item): () => void {
    const slot: Slot<Item> = { item }
    this.#slots.add(slot)
    return () => {
      slot.item = null
      this.#slots.delete(slot)
    }
  }

  /** The list may change during iteration: added items are visited, and removed items are skipped. */
  *[Symbol.iterator](): Generator<Item, void> {
    for (const { item } of this.#slots) yield item!
  }

  /**
   * Iterates over the wrappers (slots) that hold the list's items. Unlike the default iterator, it avoids a generator's
   * allocations, which matters to callers that scan the whole list repeatedly.
   */
  slots(): Iterator<Readonly<Slot<Item>>> {
    return this.#slots.values()
  }
}

/**
 * A wrapper that a long-lived hash table holds in place of a short-lived item. Set `item` to null when the entry is
 * deleted, so that the item can be garbage collected promptly. See {@link SlotList}.
 */
export interface Slot<Item> {
  item: Item | null
}
