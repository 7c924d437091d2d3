import type { NodeId, TenantId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetaAccess } from '../controller/meta-settings.ts'
import type { MetaChange } from '../meta/index.ts'
import { type CatalogEntry, type CatalogKind, keyOf } from './kind.ts'

/** Called for each changed record, before the listeners. A missing or unreadable record is null. */
type Replaced<Entry> = (key: string, record: Entry | null, before: Entry | null) => void

/** This node's copy of a catalog, which may lag. */
export class CatalogCopy<Entry extends CatalogEntry> {
  readonly kind: CatalogKind<Entry>
  /** By `<tenant>/<name>`. */
  readonly records = new Map<string, Entry>()
  /** By id. */
  readonly tombstones = new Map<string, Entry>()
  stop = (): void => {}
  readonly #listeners = new Set<() => void>()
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
      if (this.#apply(change, replaced)) for (const listener of this.#listeners) listener()
    })
  }

  get isEnabled(): boolean {
    return this.#local.state.isOpen(this.kind.gate)
  }

  /** Why no record can be stored yet, or null. */
  get blocked(): string | null {
    return this.isEnabled ? null : `the feature gate "${this.kind.gate}" is not open yet`
  }

  list(tenant: TenantId | null): Entry[] {
    const records = [...this.records.values()].filter((record) => tenant === null || record.tenant === tenant)
    return records.sort((a, b) => (keyOf(a) < keyOf(b) ? -1 : 1))
  }

  /** Returns the nodes whose configuration file has the definition, except decommissioned ones. */
  declarers({ declaredBy }: CatalogEntry): NodeId[] {
    return declaredBy.filter((node) => !this.#local.state.gone.has(node))
  }

  watch(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  /** Returns false if the change does not concern this catalog. */
  #apply(change: MetaChange, replaced: Replaced<Entry>): boolean {
    const { kind } = this
    if (change.type === 'gate') return change.gate === kind.gate
    if (change.type !== 'setting' && change.type !== 'setting-removed') return false
    const { section, name } = change.type === 'setting' ? change.setting : change
    if (section !== kind.section && section !== kind.tombstones) return false
    const record = change.type === 'setting' ? kind.decode(change.setting.value) : null
    if (record === null && change.type === 'setting')
      this.#log.warn({ [kind.noun]: name }, `Ignoring a ${kind.noun} that this version cannot read`)
    const copy = section === kind.section ? this.records : this.tombstones
    if (section === kind.section) replaced(name, record, copy.get(name) ?? null)
    if (record !== null) copy.set(name, record)
    else copy.delete(name)
    return true
  }
}
