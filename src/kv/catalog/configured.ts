import { isDeepStrictEqual } from 'node:util'
import { errorMessage } from '../../base/errors.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import { type Limit, type PeerConfigurations, StoreOutcomes } from '../../base/store-outcomes.ts'
import type { CatalogChanges } from './changes.ts'
import type { CatalogCopy } from './copy.ts'
import { type CatalogEntry, keyOf, type Named, titleOf } from './kind.ts'

/** How the definitions of a configuration file become records of their kind. */
export interface FileRules<Entry, Definition> {
  /**
   * Returns the record to store, or `stored` itself if it matches. Throws if the definition is refused.
   * @param agreed returns the value to store for one of the {@link retentions}, or for a drop policy
   */
  recordOf(
    definition: Definition,
    stored: Entry | null,
    agreed: <Value extends Limit>(option: keyof Entry & string, configured: Value) => Value,
  ): Entry | Promise<Entry>
  /** Throws if the definition can never replace the record. */
  checkCompatible(definition: Definition, stored: Entry): void
  /** Returns the definition's topic filters whose messages are not stored so far. */
  missedFilters(definition: Definition, stored: Entry | undefined): readonly string[]
  /** The limits whose decrease deletes messages. */
  retentions: readonly (keyof Entry)[]
  /** The warning for a record that no file defines any more. */
  withdrawn: string
}

interface ConfiguredParts<Entry extends CatalogEntry> {
  copy: CatalogCopy<Entry>
  changes: CatalogChanges<Entry>
  self: NodeId
  peers: PeerConfigurations | undefined
  log: Logger
}

/**
 * Stores the definitions of this node's configuration file in a catalog. It never deletes one. Each is written once per
 * start and once per reload that changes it, so nodes with different files do not keep overwriting each other.
 */
export class ConfiguredDefinitions<Entry extends CatalogEntry & { version: number }, Definition extends Named> {
  readonly #parts: ConfiguredParts<Entry>
  readonly #rules: FileRules<Entry, Definition>
  /** Null until the configuration is known, and always in a worker process. */
  #definitions: Map<string, Definition> | null = null
  readonly #outcomes = new StoreOutcomes<Definition>(() => this.#parts.copy.records)

  constructor(parts: ConfiguredParts<Entry>, rules: FileRules<Entry, Definition>) {
    this.#parts = parts
    this.#rules = rules
  }

  replace(definitions: readonly Definition[]): void {
    const entries = definitions.map((definition) => {
      const known = this.#definitions?.get(keyOf(definition))
      const isSettled = isDeepStrictEqual(known, definition) && this.#outcomes.refusalOf(known!) === undefined
      return [keyOf(definition), isSettled ? known! : definition] as const
    })
    this.#definitions = new Map(entries)
  }

  /** Returns one line for each new or changed definition that cannot replace the record with its name. */
  conflicts(definitions: readonly Definition[]): string[] {
    return definitions.flatMap((definition) => {
      const known = this.#definitions?.get(keyOf(definition))
      if (isDeepStrictEqual(known, { ...known, ...definition })) return []
      const conflict = this.#conflictOf(definition)
      return conflict === undefined ? [] : [`${this.#parts.copy.kind.section}.${definition.name}: ${conflict}`]
    })
  }

  /** Returns the keys of the records that do not reflect this node's file yet. */
  pending(): string[] {
    const definitions = this.#definitions
    if (definitions === null) return []
    const { copy, self } = this.#parts
    const unstored = [...definitions].filter(([key, definition]) => this.#outcomes.isDue(key, definition))
    const removed = [...copy.records].filter(
      ([key, record]) => !definitions.has(key) && record.declaredBy.includes(self),
    )
    return [...unstored, ...removed].map(([key]) => key)
  }

  /** Returns the file's definitions that are not stored yet. */
  notInEffect() {
    const { kind, records } = this.#parts.copy
    return [...(this.#definitions ?? [])].flatMap(([key, definition]) => {
      if (this.#outcomes.isStored(key, definition)) return []
      return {
        subject: `${kind.noun} "${definition.name}"`,
        tenant: definition.tenant,
        filters: this.#rules.missedFilters(definition, records.get(key)),
        gates: [kind.gate],
        problem: this.#outcomes.refusalOf(definition) ?? this.#conflictOf(definition),
      }
    })
  }

  /** Makes the record with a {@link pending} key match this node's file. Throws if the caller should retry. */
  async store(key: string): Promise<void> {
    const definition = this.#definitions?.get(key)
    if (definition === undefined) return this.#withdraw(key)
    const reason = await this.#outcomes.attempt(key, definition, () => this.#declare(key, definition))
    if (reason === null) return
    const text = `Cannot apply a ${this.#parts.copy.kind.noun} definition from the configuration file`
    this.#parts.log.error({ ...this.#fieldsOf(definition), reason }, text)
  }

  /** Returns why a definition cannot replace the record with its name. That is known even without a quorum. */
  #conflictOf(definition: Definition): string | undefined {
    const stored = this.#parts.copy.records.get(keyOf(definition))
    try {
      if (stored !== undefined) this.#rules.checkCompatible(definition, stored)
    } catch (error) {
      return errorMessage(error)
    }
    return undefined
  }

  async #declare(key: string, definition: Definition): Promise<void> {
    const { copy, changes, self, peers } = this.#parts
    let replaced = null as Entry | null
    const record = await changes.change<Entry>(key, async (stored) => {
      const next: Entry = await this.#rules.recordOf(definition, stored, (option, configured) => {
        if (stored === null || peers === undefined) return configured
        const setting = `${copy.kind.section}.${definition.name}.${option}`
        const isAgreed = (): boolean => copy.declarers(stored).every((node) => peers.allows(node, setting, configured))
        return this.#outcomes.limitOf(definition, configured, stored[option] as typeof configured, isAgreed)
      })
      replaced = next.version === stored?.version ? null : stored
      return next.declaredBy.includes(self) ? next : { ...next, declaredBy: [...copy.declarers(next), self] }
    })
    if (replaced !== null) this.#logUpdate(replaced, record)
    await changes.apply(record)
  }

  #logUpdate(before: Entry, record: Entry): void {
    const { copy, log } = this.#parts
    const fields = this.#fieldsOf(record)
    log.info({ ...fields, version: record.version }, `${titleOf(copy.kind)} updated from this node's configuration`)
    for (const option of this.#rules.retentions) {
      if (record[option] >= before[option]) continue
      log.warn(
        { ...fields, option, stored: before[option], configured: record[option] },
        'Stored retention corrected to the lower value of the configuration',
      )
    }
  }

  async #withdraw(key: string): Promise<void> {
    const { copy, changes, self, log } = this.#parts
    const record = await changes.change<Entry | null>(key, (stored) =>
      stored?.declaredBy.includes(self)
        ? { ...stored, declaredBy: stored.declaredBy.filter((node) => node !== self) }
        : stored,
    )
    if (record !== null && copy.declarers(record).length === 0) log.warn(this.#fieldsOf(record), this.#rules.withdrawn)
  }

  #fieldsOf({ tenant, name }: Named): Record<string, string> {
    return { [this.#parts.copy.kind.noun]: name, tenant }
  }
}
