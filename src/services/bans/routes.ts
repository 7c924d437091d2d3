import { route, type Scope } from '../../api/define-route.ts'
import { NEXT, RECORD_PAGE } from '../../api/paging.ts'
import type { ApiCaller } from '../../api/routes.ts'
import { choice, field, list, object, optional, orNull, refine, warned } from '../../api/schema.ts'
import {
  BAN_KINDS,
  BAN_LIMITS,
  BAN_SETTERS,
  type BanKind,
  type BanSetter,
  type BanTarget,
} from '../../auth/bans/records.ts'
import { RECORD_LIMITS } from '../../kv/records/index.ts'
import { PAGE_DEFAULT } from '../../mqtt/paging.ts'
import type { BanAdmin } from './admin.ts'

const KIND = choice(BAN_KINDS, { type: 'string' })
const VALUE = field(
  'string',
  'A client id, a user name, an IP address or CIDR range, or the SHA-256 fingerprint of a certificate.',
)
export const REASON = refine(field('string', 'A note for operators. Clients never see it.'), {
  maxLength: BAN_LIMITS.reasonCharsMax,
})
const BAN = warned({
  tenant: orNull('string', 'The tenant whose clients the ban applies to, or null for all tenants.'),
  kind: KIND,
  value: VALUE,
  reason: REASON,
  createdMs: field('integer', 'Time of creation, in milliseconds since 1970.'),
  expiresMs: orNull('integer', 'Time of expiry, in milliseconds since 1970, or null if the ban does not expire.'),
  ...optional({
    setBy: choice(BAN_SETTERS, {
      description: "Who set a tenant's ban, if known. A tenant's token cannot change the operator's.",
    }),
  }),
})
const BANS = object({
  bans: list(BAN),
  next: NEXT,
})
const TERMS = object(
  optional({
    reason: REASON,
    seconds: refine(orNull('integer', 'Duration of the ban. By default, it does not expire.'), {
      minimum: 1,
      maximum: BAN_LIMITS.secondsMax,
    }),
  }),
)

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
