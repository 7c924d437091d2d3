/** Keys with one due time each, in a binary min-heap. A change takes logarithmic time. */
export class DueHeap<Key> {
  readonly #heap: Entry<Key>[] = []
  readonly #entries = new Map<Key, Entry<Key>>()

  get size(): number {
    return this.#heap.length
  }

  /** Sets a key's due time. Infinity removes the key. */
  set(key: Key, dueMs: number): void {
    let entry = this.#entries.get(key)
    if (dueMs === Number.POSITIVE_INFINITY) return entry && this.#remove(entry)
    if (entry === undefined) {
      entry = { key, dueMs, index: this.#heap.length }
      this.#entries.set(key, entry)
      this.#heap.push(entry)
    }
    entry.dueMs = dueMs
    this.#sift(entry)
  }

  /** Returns the keys that are due, without removing them or visiting the others. */
  due(nowMs: number): Key[] {
    const keys: Key[] = []
    const visit = (index: number): void => {
      const entry = this.#heap[index]
      if (entry === undefined || entry.dueMs > nowMs) return
      keys.push(entry.key)
      visit(2 * index + 1)
      visit(2 * index + 2)
    }
    visit(0)
    return keys
  }

  #remove(entry: Entry<Key>): void {
    const last = this.#heap.at(-1)!
    this.#swap(entry, last)
    this.#heap.pop()
    this.#entries.delete(entry.key)
    if (last !== entry) this.#sift(last)
  }

  #sift(entry: Entry<Key>): void {
    const heap = this.#heap
    while (entry.index > 0 && heap[(entry.index - 1) >> 1]!.dueMs > entry.dueMs)
      this.#swap(entry, heap[(entry.index - 1) >> 1]!)
    for (let child = 2 * entry.index + 1; child < heap.length; child = 2 * entry.index + 1) {
      if (child + 1 < heap.length && heap[child + 1]!.dueMs < heap[child]!.dueMs) child++
      if (heap[child]!.dueMs >= entry.dueMs) return
      this.#swap(entry, heap[child]!)
    }
  }

  #swap(a: Entry<Key>, b: Entry<Key>): void {
    const { index } = a
    a.index = b.index
    b.index = index
    this.#heap[a.index] = a
    this.#heap[b.index] = b
  }
}

interface Entry<Key> {
  key: Key
  dueMs: number
  index: number
}
