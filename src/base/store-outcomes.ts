import { errorMessage, isTemporary } from './errors.ts'

interface Refusal {
  reason: string
  /** The stored record and the number of records when the cluster refused the definition. */
  record: unknown
  count: number
}

/** Remembers how the attempts ended to store the definitions of a configuration file in the cluster. */
export class StoreOutcomes<Definition extends object> {
  readonly #records: () => ReadonlyMap<string, unknown>
  readonly #outcomes = new WeakMap<Definition, 'stored' | Refusal>()

  /** @param records returns this node's copy of the stored records, by key */
  constructor(records: () => ReadonlyMap<string, unknown>) {
    this.#records = records
  }

  /** A stored record disappears when this node abandons a cluster that it founded, and joins an older one. */
  isStored(key: string, definition: Definition): boolean {
    return this.#outcomes.get(definition) === 'stored' && this.#records().has(key)
  }

  refusalOf(definition: Definition): string | undefined {
    const outcome = this.#outcomes.get(definition)
    return typeof outcome === 'object' ? outcome.reason : undefined
  }

  /** Whether to store a definition now. A refused one is due again when its record changes, or another is deleted. */
  isDue(key: string, definition: Definition): boolean {
    const outcome = this.#outcomes.get(definition)
    if (typeof outcome !== 'object') return !this.isStored(key, definition)
    const records = this.#records()
    return records.get(key) !== outcome.record || records.size < outcome.count
  }

  /** Returns why the cluster has refused the definition, or null if it is stored. Throws if the caller should retry. */
  async attempt(key: string, definition: Definition, store: () => Promise<void>): Promise<string | null> {
    try {
      await store()
      this.#outcomes.set(definition, 'stored')
      return null
    } catch (error) {
      if (isTemporary(error)) throw error
      const [reason, records] = [errorMessage(error), this.#records()]
      this.#outcomes.set(definition, { reason, record: records.get(key), count: records.size })
      return reason
    }
  }
}
