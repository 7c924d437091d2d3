import { isDeepStrictEqual } from 'node:util'
import { errorMessage } from '../../base/errors.ts'
import type { Gate } from '../../cluster/feature-gates.ts'
import type { NodeId } from '../../domain/ids.ts'
import { toQueueLimit } from '../../domain/queue-limits.ts'
import { defined, type Field, type Fields } from '../files/decide.ts'
import { FileFollower, type FollowerParts } from '../files/follower.ts'
import { heldRemovalText } from '../files/records.ts'
import type { SettingChange } from '../meta/index.ts'
import { isDeleting } from '../meta/tenant-deletions.ts'
import type { CatalogChanges } from './changes.ts'
import type { CatalogCopy } from './copy.ts'
import { type CatalogEntry, keyOf, type Named, titleOf } from './kind.ts'

/** How the definitions of a configuration file become records of their kind. */
export interface FileRules<Entry, Definition> {
  /** Returns the parts that change independently, by their configuration keys. */
  fieldsOf(source: Definition | Entry): Fields
  /** Returns the values of the fields that a definition may omit. Removing such a field from a file is an edit. */
  inherited?(definition: Definition): Fields
  /**
   * Returns the record to store, or `stored` itself if it matches. Throws if the definition is refused.
   * @param value the fields to store, each of which is the definition's or the stored record's
   */
  recordOf(definition: Definition, stored: Entry | null, value: Fields): Entry | Promise<Entry>
  /** Returns the omitted fields whose inherited values would drop stored jobs. They keep their stored values. */
  heldRemovals?(definition: Definition, stored: Entry, value: Fields): Promise<string[]>
  /** Returns which option of `value` waits for which feature gate, if an upgrade keeps one closed. */
  closedGate?(definition: Definition, value: Fields): string | undefined
  /** Throws if the definition can never replace the record. */
  checkCompatible(definition: Definition, stored: Entry): void
  /** Returns the topic filters that `value` takes from the definition, and whose messages are not stored so far. */
  missedFilters(definition: Definition, stored: Entry | undefined, value: Fields): readonly string[]
  /** Returns the feature gates that the definition needs. */
  gatesOf?(definition: Definition): Gate[]
  /** The fields that can delete messages: maximums, and the policy that applies when one is reached. */
  limits: readonly string[]
  /** The values that replace the kind's `formerDefaults` in a file that states no limit. */
  noLimits?: Fields
  /** The warning for a lowered maximum. */
  lowered: string
  /** The warning for a record that no file defines any more. */
  withdrawn: string
}

export interface FileDefinition extends Named {
  /** The maximums that are written without a value. They never lower a stored one. */
  emptyFields?: readonly string[]
}

interface ConfiguredParts<Entry extends CatalogEntry> extends FollowerParts {
  copy: CatalogCopy<Entry>
  changes: CatalogChanges<Entry>
}

/** The policies with which a full queue drops no acknowledged message. */
const LOSSLESS_POLICIES: readonly Field[] = ['backpressure', 'refuse']

/** Connects a catalog to this node's configuration file. A definition that leaves the file is never deleted. */
export class ConfiguredDefinitions<Entry extends CatalogEntry, Definition extends FileDefinition> {
  readonly follower: FileFollower
  readonly #parts: ConfiguredParts<Entry>
  readonly #rules: FileRules<Entry, Definition>
  #definitions = new Map<string, Definition>()
  /** By key, the results of {@link FileRules.heldRemovals} since the last reload. */
  readonly #held = new Map<string, Set<string>>()
  /** The definitions that were checked against a current and applied record. */
  readonly #confirmed = new WeakSet<Definition>()

  constructor(parts: ConfiguredParts<Entry>, rules: FileRules<Entry, Definition>) {
    const { copy, meta, log } = parts
    const { section, noun } = copy.kind
    this.#parts = parts
    this.#rules = rules
    this.follower = new FileFollower(parts, {
      name: section,
      nodes: (key) => copy.records.get(key)?.declaredBy ?? [],
      deletes: (key, field, from, to) =>
        rules.limits.includes(field) && keepsLess(from, to ?? this.#inherited(key, field)),
      target: {
        section,
        noun,
        blocked: () => copy.blocked,
        inForce: (key) => (copy.records.has(key) ? defined(rules.fieldsOf(copy.records.get(key)!)) : null),
        isDeleting: (key) => isDeleting(meta.state, parts.self, key.slice(0, key.indexOf('/'))),
        isStored: (key) => this.#isStored(key),
        store: (key, value, changes) => this.#store(key, value, changes),
        refused: (key, reason) =>
          log.error(
            { ...this.#logFields(key), reason },
            `Cannot apply a ${noun} definition from the configuration file`,
          ),
        keeps: (key, field, from, to) => {
          if (to === undefined) return from === (this.#inherited(key, field) ?? from)
          return this.#definitions.get(key)?.emptyFields?.includes(field) === true && keepsLess(from, to)
        },
        holds: (key, field) => this.#held.get(key)?.has(field) === true,
        postponed: (file, before) => this.#formerLimits(file, before),
      },
    })
  }

  /** Sets the definitions of this node's file. They are stored in the background. */
  replace(definitions: readonly Definition[]): void {
    const entries = definitions.map((definition) => {
      const known = this.#definitions.get(keyOf(definition))
      return [keyOf(definition), isDeepStrictEqual(known, definition) ? known! : definition] as const
    })
    this.#definitions = new Map(entries)
    this.#held.clear()
    this.follower.replace(new Map(entries.map(([key, definition]) => [key, this.#rules.fieldsOf(definition)])))
  }

  /** Returns one line for each new or changed definition that cannot replace the record with its name. */
  conflicts(definitions: readonly Definition[]): string[] {
    return definitions.flatMap((definition) => {
      const known = this.#definitions.get(keyOf(definition))
      if (isDeepStrictEqual(known, { ...known, ...definition })) return []
      const conflict = this.#conflictOf(definition)
      return conflict === undefined ? [] : [`${this.#parts.copy.kind.section}.${definition.name}: ${conflict}`]
    })
  }

  /** Returns one line for each definition in which this node's file does not prevail. */
  warnings(): string[] {
    return [...this.#definitions].flatMap(([key, { name }]) => {
      const fields = this.follower.overruled(key).join(', ')
      const { section } = this.#parts.copy.kind
      const stored = this.#parts.copy.records.get(key)
      const held = [...(this.#held.get(key) ?? [])]
        .filter((field) => stored && this.#rules.fieldsOf(stored)[field] !== this.#inherited(key, field))
        .map((field) => heldRemovalText(`${section}.${name}.${field}`))
      if (fields === '') return held
      return [...held, `${section}.${name}: the cluster keeps its stored ${fields}; see \`flockmq status\``]
    })
  }

  /** Returns the file's definitions that are not stored yet. */
  notInEffect() {
    const { kind, records } = this.#parts.copy
    return [...this.#definitions].flatMap(([key, definition]) => {
      const value = this.follower.unstored(key)
      if (value === null) return []
      return {
        subject: `${kind.noun} "${definition.name}"`,
        tenant: definition.tenant,
        filters: this.#rules.missedFilters(definition, records.get(key), value),
        gates: this.#rules.gatesOf?.(definition) ?? [],
        problem:
          this.follower.refusalOf(key) ?? this.#conflictOf(definition) ?? this.#rules.closedGate?.(definition, value),
      }
    })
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

  /** An unchanged file keeps its former default limits until their gate opens, because going back would restore them. */
  #formerLimits(file: Fields, before: Fields): Fields {
    const { liftsLimits, kind } = this.#parts.copy
    const { noLimits = {} } = this.#rules
    const isLifted = (field: string) =>
      file[field] === noLimits[field] && before[field] === kind.formerDefaults?.[field]
    const fields = liftsLimits ? [] : Object.keys(noLimits).filter(isLifted)
    return Object.fromEntries(fields.map((field) => [field, before[field]]))
  }

  #inherited(key: string, field: string): Field {
    const definition = this.#definitions.get(key)
    return definition && this.#rules.inherited?.(definition)[field]
  }

  #isStored(key: string): boolean {
    const { copy, self } = this.#parts
    const definition = this.#definitions.get(key)
    const isDeclared = copy.records.get(key)?.declaredBy.includes(self as NodeId) === true
    return definition === undefined ? !isDeclared : isDeclared && this.#confirmed.has(definition)
  }

  async #store(key: string, value: Fields, others: readonly SettingChange[]): Promise<boolean> {
    const { copy, changes, meta, log } = this.#parts
    const self = this.#parts.self as NodeId
    const definition = this.#definitions.get(key)
    const stored = changes.versioned(key, meta.state.setting(copy.kind.section, key))
    const before = stored.record
    if (definition && before) this.#rules.checkCompatible(definition, before)
    const held = (definition && before && (await this.#rules.heldRemovals?.(definition, before, value))) || []
    if (held.length > 0) {
      // The follower decides again, and then stores the other changes.
      this.#held.set(key, new Set([...(this.#held.get(key) ?? []), ...held]))
      return false
    }
    let record: Entry | null = definition ? await this.#rules.recordOf(definition, before, value) : before
    if (record !== null && record.declaredBy.includes(self) !== (definition !== undefined)) {
      const nodes = copy.declarers(record).filter((node) => node !== self)
      record = { ...record, declaredBy: definition ? [...nodes, self] : nodes }
    }
    if (!(await changes.replace(key, stored, record, others))) return false
    if (record !== before && record!.declaredBy.length === 0) log.warn(this.#logFields(key), this.#rules.withdrawn)
    if (definition === undefined || record === null) return true
    if (before !== null && before.version !== record.version) this.#logUpdate(before, record)
    await changes.apply(record)
    this.#confirmed.add(definition)
    return true
  }

  #logUpdate(before: Entry, record: Entry): void {
    const { copy, log } = this.#parts
    const fields = this.#logFields(keyOf(record))
    log.info({ ...fields, version: record.version }, `${titleOf(copy.kind)} updated from this node's configuration`)
    for (const limit of this.#rules.limits) {
      const [stored, configured] = [before, record].map((each) => Number(this.#rules.fieldsOf(each)[limit]))
      if (keepsLess(stored, configured))
        log.warn({ ...fields, option: limit.split('.').at(-1), stored, configured }, this.#rules.lowered)
    }
  }

  #logFields(key: string): Record<string, unknown> {
    const [tenant, name] = key.split('/')
    return { [this.#parts.copy.kind.noun]: name, tenant }
  }
}

/** A file that omits a limit needs the stored one. A limit of 0 is none. */
function keepsLess(from: Field, to: Field): boolean {
  return typeof from === 'number'
    ? toQueueLimit(Number(to)) < toQueueLimit(from)
    : from === undefined || LOSSLESS_POLICIES.includes(from)
}
