import { recordKey } from '../../../connectors/manager/records.ts'
import type { BackupRecord, RecordCounts, RecordFormat } from '../format/index.ts'
import { ContentsCollector } from '../scope.ts'

/** Whether a record is restored. Its tenant is null if it is cluster-wide. */
export type Selector = (record: BackupRecord, tenant: string | null) => boolean

/** Selects what the tenant's own backup would have. That lacks the usage of the name's deleted owners. */
export function onlyTenant(selected: string | undefined): Selector {
  if (selected === undefined) return () => true
  return (record, tenant) => tenant === selected && !(record.type === 'usage' && record.deletedAtMs !== null)
}

/** Returns a filter for one reading of a backup, in which a child record follows its parent. */
export function recordFilter(format: RecordFormat, selects: Selector): (record: BackupRecord) => boolean {
  let isSelected = false
  return (record) => {
    const tenant = format.tenantOf(record)
    if (tenant !== undefined) isSelected = selects(record, tenant)
    return isSelected
  }
}

/** The part of a backup that is restored. It must get all records in order. */
export class Selection {
  readonly selects: Selector
  readonly counts: RecordCounts
  readonly contents: ContentsCollector
  /** As `TENANT/NAME`. */
  readonly connectors = new Set<string>()
  /** A tenant that has users, if any has. */
  usersTenant: string | null = null
  isWholeFile = true
  readonly #keeps: (record: BackupRecord) => boolean

  constructor(format: RecordFormat, selects: Selector) {
    this.selects = selects
    this.counts = format.noRecords()
    this.contents = new ContentsCollector(format)
    this.#keeps = recordFilter(format, selects)
  }

  get isEmpty(): boolean {
    return Object.values(this.counts).every((count) => count === 0)
  }

  add(records: readonly BackupRecord[]): void {
    const selected = records.filter(this.#keeps)
    if (selected.length < records.length) this.isWholeFile = false
    this.contents.add(selected)
    for (const each of selected) {
      this.counts[each.type]++
      if (each.type === 'row' && each.table === 'users') this.usersTenant = each.tenant
      if (each.type === 'connector') this.connectors.add(recordKey(each.tenant, each.name))
    }
  }
}
