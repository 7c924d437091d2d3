/**
 * What is known of each filter of a session, and the bytes of all filters: every node that matches keeps them in memory,
 * and one of them may have 64 KiB.
 */
export class FilterMap<Value> extends Map<string, Value> {
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  override set(filter: string, value: Value): this {
    if (!this.has(filter)) this.#bytes += Buffer.byteLength(filter)
    return super.set(filter, value)
  }

  override delete(filter: string): boolean {
    const known = super.delete(filter)
    if (known) this.#bytes -= Buffer.byteLength(filter)
    return known
  }

  override clear(): void {
    super.clear()
    this.#bytes = 0
  }
}
