import { isDeepStrictEqual } from 'node:util'
import { errorMessage } from '../../base/errors.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import { StoreOutcomes } from '../../base/store-outcomes.ts'
import type { StreamDefinition } from '../contract.ts'
import { type StreamOptions, streamDefinition } from '../definition.ts'
import { redefined, type StreamChanges } from './changes.ts'
import type { LocalCopy } from './local-copy.ts'
import { keyOf, STREAMS_GATE } from './records.ts'

/** The `streams` section of a configuration, by name. */
export type ConfiguredOptions = Readonly<Record<string, StreamOptions>>

/** The configuration keys, such as `streams.NAME.retentionMs`, whose value is empty or was guessed. */
export type AmbiguousKeys = Pick<ReadonlySet<string>, 'has'>

const RETENTIONS = ['retentionMs', 'retentionBytes'] as const

/**
 * Stores the streams of this node's configuration file in the cluster. It never deletes one. Each is written once per
 * start and once per reload that changes it, so nodes with different files do not keep overwriting each other.
 */
export class ConfiguredStreams {
  readonly #copy: LocalCopy
  readonly #changes: StreamChanges
  readonly #self: NodeId
  readonly #log: Logger
  /** Null until the configuration is known, and always in a worker process. */
  #definitions: Map<string, StreamDefinition> | null = null
  readonly #outcomes = new StoreOutcomes<StreamDefinition>(() => this.#copy.records)
  /** The retentions of a definition that are empty or guessed. They never shorten a stored retention. */
  readonly #guesses = new WeakMap<StreamDefinition, (typeof RETENTIONS)[number][]>()

  constructor(copy: LocalCopy, changes: StreamChanges, self: NodeId, log: Logger) {
    this.#copy = copy
    this.#changes = changes
    this.#self = self
    this.#log = log
  }

  replace(configured: ConfiguredOptions, ambiguous?: AmbiguousKeys): void {
    const entries = definitionsOf(configured).map((definition) => {
      const known = this.#definitions?.get(keyOf(definition))
      const guesses = RETENTIONS.filter((field) => ambiguous?.has(`streams.${definition.name}.${field}`))
      this.#guesses.set(definition, guesses)
      const isSame = isDeepStrictEqual(known, definition) && isDeepStrictEqual(this.#guesses.get(known!), guesses)
      const wasRefused = isSame && this.#outcomes.refusalOf(known!) !== undefined
      return [keyOf(definition), isSame && !wasRefused ? known! : definition] as const
    })
    this.#definitions = new Map(entries)
  }

  /** Returns one line for each new or changed definition that cannot replace the stored stream with its name. */
  conflicts(configured: ConfiguredOptions): string[] {
    return definitionsOf(configured).flatMap((definition) => {
      if (isDeepStrictEqual(this.#definitions?.get(keyOf(definition)), definition)) return []
      const conflict = this.#conflictOf(definition)
      return conflict === undefined ? [] : [`streams.${definition.name}: ${conflict}`]
    })
  }

  /** Returns the keys of the streams whose records do not reflect this node's file yet. */
  pending(): string[] {
    const definitions = this.#definitions
    if (definitions === null) return []
    const { records } = this.#copy
    const unstored = [...definitions].filter(([key, definition]) => this.#outcomes.isDue(key, definition))
    const removed = [...records].filter(
      ([key, record]) => !definitions.has(key) && record.declaredBy.includes(this.#self),
    )
    return [...unstored, ...removed].map(([key]) => key)
  }

  /** Returns the file's streams that are not stored yet, with the filters for which they record nothing so far. */
  notInEffect() {
    return [...(this.#definitions ?? [])].flatMap(([key, definition]) => {
      if (this.#outcomes.isStored(key, definition)) return []
      const stored = this.#copy.records.get(key)
      const recorded = stored?.state === 'recording' ? stored.filters : []
      return {
        subject: `stream "${definition.name}"`,
        tenant: definition.tenant,
        filters: definition.filters.filter((filter) => !recorded.includes(filter)),
        gates: [STREAMS_GATE] as const,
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
    const { name: stream, tenant } = definition
    this.#log.error({ stream, tenant, reason }, 'Cannot apply a stream definition from the configuration file')
  }

  /** Returns why a definition cannot replace the stored stream with its name. That is known even without a quorum. */
  #conflictOf(definition: StreamDefinition): string | undefined {
    const stored = this.#copy.records.get(keyOf(definition))
    try {
      if (stored !== undefined) redefined(stored, definition)
    } catch (error) {
      return errorMessage(error)
    }
    return undefined
  }

  async #declare(key: string, definition: StreamDefinition): Promise<void> {
    let replaced = null as StreamDefinition | null
    const record = await this.#changes.change(key, (stored) => {
      const next =
        stored === null
          ? this.#changes.created(definition)
          : redefined(stored, this.#withoutGuesses(definition, stored))
      replaced = next === stored ? null : stored
      if (next.declaredBy.includes(this.#self)) return next
      return { ...next, declaredBy: [...this.#copy.streamOf(next).declaredBy, this.#self] }
    })
    const { name: stream, tenant, version } = record
    if (replaced !== null) this.#log.info({ stream, tenant, version }, "Stream updated from this node's configuration")
    for (const option of RETENTIONS) {
      if (replaced === null || record[option] >= replaced[option]) continue
      const fields = { stream, tenant, option, stored: replaced[option], configured: record[option] }
      this.#log.warn(fields, 'Stored retention corrected to the lower value of the configuration')
    }
    await this.#changes.apply(record)
  }

  #withoutGuesses(definition: StreamDefinition, stored: StreamDefinition): StreamDefinition {
    const kept = { ...definition }
    for (const field of this.#guesses.get(definition)!) kept[field] = Math.max(kept[field], stored[field])
    return kept
  }

  async #withdraw(key: string): Promise<void> {
    const record = await this.#changes.change(key, (stored) =>
      stored?.declaredBy.includes(this.#self)
        ? { ...stored, declaredBy: stored.declaredBy.filter((node) => node !== this.#self) }
        : stored,
    )
    if (record === null || this.#copy.streamOf(record).declaredBy.length > 0) return
    this.#log.warn(
      { stream: record.name, tenant: record.tenant },
      'Stream was removed from the configuration but keeps recording: delete it and its messages with `flockmq streams delete`',
    )
  }
}

function definitionsOf(configured: ConfiguredOptions): StreamDefinition[] {
  return Object.entries(configured).map(([name, options]) => streamDefinition(name, options))
}
