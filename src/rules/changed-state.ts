import { type ChangedMemory, RULE_LIMITS } from './contract.ts'

interface Entry {
  value: string
  sentMs: number
}

/**
 * The last value that each `changed` rule published for each topic of one publisher. At its limits it forgets the entry
 * that was published longest ago, so a rule errs toward sending.
 */
export class ChangedState implements ChangedMemory {
  readonly #entries = new Map<string, Entry>()
  #bytes = 0

  isDue(key: string, value: string, nowMs: number, everyMs: number): boolean {
    const last = this.#entries.get(key)
    return last === undefined || last.value !== value || nowMs - last.sentMs >= everyMs
  }

  remember(key: string, value: string, nowMs: number): void {
    this.#delete(key)
    if (sizeOf(key, value) > RULE_LIMITS.changedBytes) return
    this.#entries.set(key, { value, sentMs: nowMs })
    this.#bytes += sizeOf(key, value)
    while (this.#entries.size > RULE_LIMITS.changedEntries || this.#bytes > RULE_LIMITS.changedBytes)
      this.#delete(this.#entries.keys().next().value!)
  }

  forget(keys: readonly string[]): void {
    for (const key of keys) this.#delete(key)
  }

  #delete(key: string): void {
    const entry = this.#entries.get(key)
    if (entry === undefined) return
    this.#entries.delete(key)
    this.#bytes -= sizeOf(key, entry.value)
  }
}

/** A character takes at most two bytes of memory. */
function sizeOf(key: string, value: string): number {
  return 2 * (key.length + value.length)
}
