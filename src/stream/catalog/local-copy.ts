import type { TenantId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetaAccess } from '../../kv/controller/meta-settings.ts'
import type { MetaChange } from '../../kv/meta/index.ts'
import type { Stream } from '../contract.ts'
import {
  type CatalogRecord,
  decodeRecord,
  keyOf,
  STREAM_PREFIX_GATE,
  STREAMS_GATE,
  STREAMS_SECTION,
  TOMBSTONES_SECTION,
} from './records.ts'

/** This node's copy of the stream records, which may lag by a moment. */
export class LocalCopy {
  /** By `<tenant>/<name>`. */
  readonly records = new Map<string, CatalogRecord>()
  /** By id. */
  readonly tombstones = new Map<string, CatalogRecord>()
  /** The records that are `restoring`, or have been and do not record yet. By `<tenant>/<name>`. */
  readonly restoring = new Map<string, CatalogRecord>()
  readonly stop: () => void
  readonly #byId = new Map<string, CatalogRecord>()
  readonly #listeners = new Set<() => void>()
  readonly #local: MetaAccess['local']
  readonly #log: Logger

  constructor(local: MetaAccess['local'], log: Logger) {
    this.#local = local
    this.#log = log
    const changed = (change: MetaChange): void => {
      if (this.#apply(change)) for (const listener of this.#listeners) listener()
    }
    this.stop = local.watch(changed)
  }

  get isEnabled(): boolean {
    return this.#local.state.isOpen(STREAMS_GATE)
  }

  get allowsPrefix(): boolean {
    return this.#local.state.isOpen(STREAM_PREFIX_GATE)
  }

  byId(id: string): CatalogRecord | undefined {
    return this.#byId.get(id)
  }

  list(tenant: TenantId | null): CatalogRecord[] {
    const records = [...this.records.values()].filter((record) => tenant === null || record.tenant === tenant)
    return records.sort((a, b) => (keyOf(a) < keyOf(b) ? -1 : 1))
  }

  /** Returns a record as a stream. Decommissioned nodes no longer count as declaring it. */
  streamOf({ removedFilters: _, ...stream }: CatalogRecord): Stream {
    return { ...stream, declaredBy: stream.declaredBy.filter((node) => !this.#local.state.gone.has(node)) }
  }

  watch(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  /** Returns false if the change does not concern streams. */
  #apply(change: MetaChange): boolean {
    if (change.type === 'gate') return change.gate === STREAMS_GATE
    if (change.type !== 'setting' && change.type !== 'setting-removed') return false
    const { section, name } = change.type === 'setting' ? change.setting : change
    if (section !== STREAMS_SECTION && section !== TOMBSTONES_SECTION) return false
    const record = change.type === 'setting' ? decodeRecord(change.setting.value) : null
    if (record === null && change.type === 'setting')
      this.#log.warn({ stream: name }, 'Ignoring a stream that this version cannot read')
    const copy = section === STREAMS_SECTION ? this.records : this.tombstones
    if (section === STREAMS_SECTION) {
      this.#byId.delete(copy.get(name)?.id ?? '')
      if (record !== null) this.#byId.set(record.id, record)
      // A restore ends with version 2, unless the stream was redefined meanwhile.
      const wasRestoring = this.restoring.has(name) || (record?.restoredFrom !== undefined && record.version === 2)
      if (record?.state === 'restoring' || (record?.state === 'starting' && wasRestoring))
        this.restoring.set(name, record)
      else this.restoring.delete(name)
    }
    if (record !== null) copy.set(name, record)
    else copy.delete(name)
    return true
  }
}
