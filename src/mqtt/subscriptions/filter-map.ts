/**
 * A map keyed by topic filter that tracks the total size of its keys. The size is limited by a quota, because every
 * matching node keeps filters in memory and one filter can be 64 KiB.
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
