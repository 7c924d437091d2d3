/**
 * A map whose keys are topic filters, and which tracks their total size in bytes so that a quota can limit it. The
 * limit is needed because one filter can be 64 KiB, and every node that routes publishes keeps the filters in memory.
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
