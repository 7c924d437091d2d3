import { route, type Scope } from '../../api/define-route.ts'
import { RECORD_PAGE } from '../../api/paging.ts'
import { PAGE_DEFAULT } from '../../mqtt/paging.ts'
import type { AuditPage, AuditQuery } from './reader.ts'
import { ENTRIES } from './schemas.ts'

export function auditRoutes(read: (query: AuditQuery) => Promise<AuditPage>) {
  const routeUnder = (prefix: Scope, subject: string) =>
    route(`GET ${prefix}/audit`, {
      role: 'admin',
      tag: 'audit',
      summary: `List the audit log of ${subject}, newest first.`,
      query: RECORD_PAGE,
      result: ENTRIES,
      handle: ({ params: { tenant = null }, query: { after, limit = PAGE_DEFAULT } }) => read({ tenant, after, limit }),
    })
  return [routeUnder('', 'the cluster and all tenants'), routeUnder('/tenants/{tenant}', 'one tenant')]
}
