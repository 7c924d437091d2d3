import { assert } from '../../../base/assert.ts'
import { isTenantName } from '../../../domain/ids.ts'
import type { BackupRecord, RecordCounts, RecordType } from './records.ts'

/** The record types that a reader or writer knows. */
export class RecordFormat {
  /** Ordered by field number. */
  readonly types: readonly RecordType[]
  readonly #byName: ReadonlyMap<string, RecordType>
  readonly #byField: ReadonlyMap<number, RecordType>
  readonly #checks: readonly RecordType['problemOf'][]

  /** @param checks further checks, which apply to records of every type */
  constructor(types: readonly RecordType[], checks: readonly RecordType['problemOf'][]) {
    this.types = types.toSorted((a, b) => a.field - b.field)
    this.#byName = new Map(types.map((type) => [type.name, type]))
    this.#byField = new Map(types.map((type) => [type.field, type]))
    this.#checks = checks
    assert(this.#byName.size === types.length, 'Two types of backup record have the same name')
    assert(this.#byField.size === types.length, 'Two types of backup record have the same field number')
  }

  typeOf({ type }: Pick<BackupRecord, 'type'>): RecordType {
    return this.#byName.get(type)!
  }

  typeAt(field: number): RecordType | undefined {
    return this.#byField.get(field)
  }

  noRecords(): RecordCounts {
    return Object.fromEntries(this.types.map(({ name }) => [name, 0])) as RecordCounts
  }

  /** Returns the record's tenant, null if it is cluster-wide, or undefined if it has the tenant of its parent. */
  tenantOf(record: BackupRecord): string | null | undefined {
    return this.typeOf(record).tenantOf?.(record)
  }

  describe(record: BackupRecord): string {
    return this.typeOf(record).describe(record)
  }

  /** Returns null if the record is valid, and otherwise the problem as a noun phrase, such as "an invalid tenant". */
  problemOf(record: BackupRecord): string | null {
    const type = this.typeOf(record)
    const tenant = type.tenantOf?.(record) ?? null
    if (tenant !== null && !isTenantName(tenant)) return 'an invalid tenant'
    let problem = type.problemOf(record)
    for (const check of this.#checks) problem ??= check(record)
    return problem
  }
}

/** The `tenantOf` of records that always belong to a tenant. */
export function ownTenant({ tenant }: { tenant: string }): string {
  return tenant
}

/** Builds the description of a record, such as `session "a" in tenant acme`. */
export function named(kind: string, name: string, tenant = ''): string {
  return `${kind} ${JSON.stringify(name)}${tenant === '' ? '' : ` in tenant ${tenant}`}`
}
