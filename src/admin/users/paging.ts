import type { RecordScan } from '../../kv/records/index.ts'

export const PAGE_DEFAULT = 100

/** Selects one page of a tenant's users or roles. */
export interface NameQuery {
  prefix?: string | undefined
  /** List only names after this one. Pass the name that ended the previous page. */
  after?: string | undefined
  limit: number
}

export function scanOf(table: 'users' | 'roles', tenant: string, { prefix, after, limit }: NameQuery): RecordScan {
  return { table, tenant, prefix, limit, after: after === undefined ? null : { tenant, name: after } }
}
