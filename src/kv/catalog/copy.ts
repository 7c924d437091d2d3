import type { Logger } from '../../base/logging.ts'
import { NOT_FORMED } from '../../cluster/feature-gates.ts'
import type { NodeId, TenantId } from '../../domain/ids.ts'
import type { MetaAccess } from '../controller/meta-settings.ts'
import type { MetaChange } from '../meta/index.ts'
import { type CatalogEntry, type CatalogKind, formerDefaultsIn } from './kind.ts'

/** Called for each changed record, before the listeners. A missing or unreadable record is null. */
type Replaced<Entry> = (key: string, record: Entry | null, before: Entry | null) => void

/** Gets the old and the new form of a changed record, as far as they exist. For any other change, it gets none. */
export type CatalogListener<Entry> = (changed: readonly Entry[]) => void

/** This node's copy of a catalog, which may lag. */
export class CatalogCopy<Entry extends CatalogEntry> {
  readonly kind: CatalogKind<Entry>
  /** By `<tenant>/<name>`. */
  readonly records = new Map<string, Entry>()
  /** The records that have not been applied yet. */
  readonly starting = new Set<Entry>()
  /** The keys of the records that have one of their kind's `formerDefaults`. */
  readonly outdated = new Set<string>()
  /** By id. */
  readonly tombstones = new Map<string, Entry>()
  stop = (): void => {}
  readonly #listeners = new Set<CatalogListener<Entry>>()
  readonly #keysByTenant = new Map<TenantId, Set<string>>()
  /** The keys of `records` in order. Null until the order is first needed. */
  #sortedKeys: string[] | null = null
  readonly #local: MetaAccess['local']
  readonly #log: Logger

  constructor(kind: CatalogKind<Entry>, local: MetaAccess['local'], log: Logger) {
    this.kind = kind
    this.#local = local
    this.#log = log
  }

  /** Loads the records, and keeps them current until {@link stop}. */
  follow(replaced: Replaced<Entry>): void {
    this.stop = this.#local.watch((change) => {
      const changed = this.#apply(change, replaced)
      if (changed !== null) for (const listener of this.#listeners) listener(changed)
    })
  }

  get liftsLimits(): boolean {
    return this.#local.state.isOpen('lifted-limits')
  }

  /** Why no record can be stored yet, or null. */
  get blocked(): string | null {
    return this.#local.state.isFormed ? null : NOT_FORMED
  }

  /** Lists the first `countMax` records above the key `after`, of one tenant or of all, in the order of their keys. */
  list(tenant: TenantId | null, countMax = Number.POSITIVE_INFINITY, after = ''): Entry[] {
    const keys = this.#keysOf(tenant)
    const start = indexAbove(keys, after)
    return keys.slice(start, start + countMax).map((key) => this.records.get(key)!)
  }

  /** Returns the first record of {@link list} whose key is above `key`. */
  after(tenant: TenantId | null, key: string): Entry | undefined {
    return this.list(tenant, 1, key)[0]
  }

  /** Returns the nodes whose configuration file has the definition, except decommissioned ones. */
  declarers({ declaredBy }: CatalogEntry): NodeId[] {
    return declaredBy.filter((node) => !this.#local.state.gone.has(node))
  }

  watch(listener: CatalogListener<Entry>): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  /** Returns the listeners' argument, or null if the change does not concern this catalog. */
  #apply(change: MetaChange, replaced: Replaced<Entry>): Entry[] | null {
    const { kind } = this
    if (change.type === 'gate') return this.#local.state.isFormed ? [] : null
    if (change.type !== 'setting' && change.type !== 'setting-removed') return null
    const { section, name } = change.type === 'setting' ? change.setting : change
    if (section !== kind.section && section !== kind.tombstones) return null
    const record = change.type === 'setting' ? kind.decode(change.setting.value) : null
    if (record === null && change.type === 'setting')
      this.#log.warn({ [kind.noun]: name }, `Ignoring a ${kind.noun} that this version cannot read`)
    const copy = section === kind.section ? this.records : this.tombstones
    const before = copy.get(name) ?? null
    if (section === kind.section) replaced(name, record, before)
    if (record !== null) copy.set(name, record)
    else copy.delete(name)
    if (section !== kind.section) return []
    this.#index(name, record, before)
    return [before, record].filter((each) => each !== null)
  }

  #index(key: string, record: Entry | null, before: Entry | null): void {
    if (before !== null) this.starting.delete(before)
    if (record?.state === 'starting') this.starting.add(record)
    this.outdated[record !== null && formerDefaultsIn(this.kind, record).length > 0 ? 'add' : 'delete'](key)
    if (record !== null && before === null) {
      this.#keysByTenant.getOrInsert(record.tenant, new Set<string>()).add(key)
      this.#sortedKeys?.splice(indexAbove(this.#sortedKeys, key), 0, key)
    } else if (record === null && before !== null) {
      this.#sortedKeys?.splice(indexAbove(this.#sortedKeys, key) - 1, 1)
      const keys = this.#keysByTenant.get(before.tenant)
      if (keys?.delete(key) && keys.size === 0) this.#keysByTenant.delete(before.tenant)
    }
  }

  #keysOf(tenant: TenantId | null): readonly string[] {
    if (tenant !== null) return [...(this.#keysByTenant.get(tenant) ?? [])].sort()
    this.#sortedKeys ??= [...this.records.keys()].sort()
    return this.#sortedKeys
  }
}

function indexAbove(sorted: readonly string[], key: string): number {
  let [low, high] = [0, sorted.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (sorted[middle]! > key) high = middle
    else low = middle + 1
  }
  return low
}
