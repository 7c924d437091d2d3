import { route, type Scope } from '../../api/define-route.ts'
import { RECORD_PAGE } from '../../api/paging.ts'
import type { ApiCaller } from '../../api/routes.ts'
import { list, object, refine, TEXT } from '../../api/schema.ts'
import type { BanKind, BanSetter, BanTarget } from '../../auth/bans/records.ts'
import { RECORD_LIMITS } from '../../kv/records/index.ts'
import { PAGE_DEFAULT } from '../../mqtt/paging.ts'
import type { BanAdmin } from './admin.ts'
import { BAN, BANS, KIND, TERMS, VALUE } from './schemas.ts'

/** The routes for cluster-wide bans and for the bans of one tenant. */
export function banRoutes(admin: BanAdmin) {
  const routesUnder = (prefix: Scope, scope: string) => {
    const params = { kind: KIND, value: VALUE }
    return [
      route(`GET ${prefix}/bans`, {
        role: 'read',
        tag: 'bans',
        summary: `List the bans that apply ${scope}, by kind and value.`,
        query: {
          kind: KIND,
          ...RECORD_PAGE,
          after: refine(RECORD_PAGE.after, { maxLength: RECORD_LIMITS.nameBytesMax }),
        },
        result: BANS,
        handle: ({ params: { tenant = null }, query: { kind, after, limit = PAGE_DEFAULT } }) =>
          admin.list({ tenant, kind, after, limit }),
      }),
      route(`GET ${prefix}/matching-bans`, {
        role: 'read',
        tag: 'bans',
        summary: `List the bans that apply ${scope} to a client id, a user or an IP address.`,
        query: { client: TEXT, user: TEXT, address: TEXT },
        result: object({ bans: list(BAN) }),
        handle: ({ params: { tenant = null }, query }) => ({ bans: admin.matching(tenant, query) }),
      }),
      route(`PUT ${prefix}/bans/{kind}/{value}`, {
        role: 'operate',
        tag: 'bans',
        summary: `Ban a client id, user, address range or certificate ${scope}, and disconnect the clients that match.`,
        params,
        body: TERMS,
        result: BAN,
        handle: (request) => admin.set(targetOf(request.params), request.body, setterOf(request.caller)),
      }),
      route(`DELETE ${prefix}/bans/{kind}/{value}`, {
        role: 'operate',
        tag: 'bans',
        summary: `Delete a ban that applies ${scope}.`,
        params,
        result: BAN,
        handle: (request) => admin.remove(targetOf(request.params), setterOf(request.caller)),
      }),
    ]
  }
  return [...routesUnder('', 'in all tenants'), ...routesUnder('/tenants/{tenant}', 'in one tenant')]
}

function setterOf({ tenant }: ApiCaller): BanSetter {
  return tenant === null ? 'operator' : 'tenant'
}

function targetOf({ tenant, kind, value }: { tenant: string | undefined; kind: string; value: string }): BanTarget {
  return { tenant: tenant ?? null, kind: kind as BanKind, value }
}
