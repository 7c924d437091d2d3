import { errorMessage, isTemporary } from './errors.ts'
import type { NodeId } from './ids.ts'

/** A maximum, or the policy that applies when it is reached. */
export type Limit = number | string

/** The policies with which a full queue drops no acknowledged message. */
const LOSSLESS_POLICIES: readonly Limit[] = ['backpressure', 'refuse']

/** What the other nodes report about their configuration files. */
export interface PeerConfigurations {
  /** Whether a node is known to need no more than `limit` for a configuration key. One that is down is not. */
  allows(node: NodeId, key: string, limit: Limit): boolean
  /** Calls `listener` whenever a node's state or configuration may have changed. */
  watch(listener: () => void): void
}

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
  /** For each limit of a stored definition that is still safer than configured, whether it may change now. */
  readonly #postponed = new WeakMap<Definition, (() => boolean)[]>()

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
    if (typeof outcome !== 'object')
      return !this.isStored(key, definition) || this.#postponed.get(definition)?.some((isAgreed) => isAgreed()) === true
    const records = this.#records()
    return records.get(key) !== outcome.record || records.size < outcome.count
  }

  /**
   * Returns the value to store for a limit that protects messages. If the stored one keeps more, it stays until the
   * other nodes with this definition agree, and the definition is then due again.
   */
  limitOf<Value extends Limit>(
    definition: Definition,
    configured: Value,
    stored: Value,
    isAgreed: () => boolean,
  ): Value {
    const isWeaker =
      typeof stored === 'number'
        ? Number(configured) < stored
        : configured !== stored && LOSSLESS_POLICIES.includes(stored)
    if (!isWeaker || isAgreed()) return configured
    this.#postponed.set(definition, [...(this.#postponed.get(definition) ?? []), isAgreed])
    return stored
  }

  /** Returns why the cluster has refused the definition, or null if it is stored. Throws if the caller should retry. */
  async attempt(key: string, definition: Definition, store: () => Promise<void>): Promise<string | null> {
    // A successful attempt replaces the postponed limits, and a failed one keeps the earlier ones.
    const earlier = this.#postponed.get(definition)?.length ?? 0
    try {
      await store()
      this.#postponed.get(definition)?.splice(0, earlier)
      this.#outcomes.set(definition, 'stored')
      return null
    } catch (error) {
      this.#postponed.get(definition)?.splice(earlier)
      if (isTemporary(error)) throw error
      const [reason, records] = [errorMessage(error), this.#records()]
      this.#outcomes.set(definition, { reason, record: records.get(key), count: records.size })
      return reason
    }
  }
}
