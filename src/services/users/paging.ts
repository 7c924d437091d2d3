import type { RecordScan } from '../../kv/records/index.ts'

/** Selects one page of a tenant's users or roles. */
export interface NameQuery {
  prefix?: string | undefined
  /**
   * The paging cursor: only users or roles whose name sorts after this one are listed. Pass the last name of the
   * previous page.
   */
  after?: string | undefined
  limit: number
}

export function scanOf(table: 'users' | 'roles', tenant: string, { prefix, after, limit }: NameQuery): RecordScan {
  return { table, tenant, prefix, limit, after: after === undefined ? null : { tenant, name: after } }
}
