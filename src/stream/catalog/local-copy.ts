import type { Logger } from '../../base/logging.ts'
import { CatalogCopy } from '../../kv/catalog/copy.ts'
import type { MetaAccess } from '../../kv/controller/meta-settings.ts'
import type { Stream } from '../contract.ts'
import { type CatalogRecord, STREAM_KIND } from './records.ts'

/** This node's copy of the stream records, which may lag by a moment. */
export class LocalCopy extends CatalogCopy<CatalogRecord> {
  /** The records that are `restoring`, or have been and do not record yet. By `<tenant>/<name>`. */
  readonly restoring = new Map<string, CatalogRecord>()
  readonly #byId = new Map<string, CatalogRecord>()

  constructor(local: MetaAccess['local'], log: Logger) {
    super(STREAM_KIND, local, log)
    this.follow((key, record, before) => this.#index(key, record, before))
  }

  byId(id: string): CatalogRecord | undefined {
    return this.#byId.get(id)
  }

  streamOf({ removedFilters: _, ...stream }: CatalogRecord): Stream {
    return { ...stream, declaredBy: this.declarers(stream) }
  }

  #index(key: string, record: CatalogRecord | null, before: CatalogRecord | null): void {
    if (before !== null) this.#byId.delete(before.id)
    if (record !== null) this.#byId.set(record.id, record)
    // A restore ends with version 2, unless the stream was redefined meanwhile.
    const wasRestoring = this.restoring.has(key) || (record?.restoredFrom !== undefined && record.version === 2)
    if (record?.state === 'restoring' || (record?.state === 'starting' && wasRestoring)) this.restoring.set(key, record)
    else this.restoring.delete(key)
  }
}
