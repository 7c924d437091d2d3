/** A set of numbers that allocates its storage on first use, because most instances stay empty. */
export class IdSet {
  #ids: Set<number> | null = null

  get size(): number {
    return this.#ids === null ? 0 : this.#ids.size
  }

  has(id: number): boolean {
    return this.#ids?.has(id) ?? false
  }

  add(id: number): void {
    this.#ids ??= new Set()
    this.#ids.add(id)
  }

  /** Removes `id` from the set. Returns true if it was present. */
  delete(id: number): boolean {
    return this.#ids?.delete(id) ?? false
  }
}
