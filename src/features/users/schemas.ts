/** Schemas of the routes for users, roles and tokens. */

import { Type } from '@sinclair/typebox'
import { NEXT, RECORD_PAGE } from '../../api/paging.ts'
import { API_ROLES } from '../../api/routes.ts'
import {
  choice,
  field,
  IF_VERSION,
  list,
  object,
  optional,
  orNull,
  refine,
  TEXT,
  VERSION,
  warned,
} from '../../api/schema.ts'
import { USER_LIMITS } from '../../auth/builtin/records.ts'
import { CAPPED_LIMITS, USER_LIMIT_OPTIONS, type UserLimits, type UserLimitsInput } from '../../tenant/user-limits.ts'

const CREATED = field('integer', 'Time of creation, in milliseconds since 1970.')
const NAME = Type.String({ minLength: 1, maxLength: USER_LIMITS.nameBytesMax })
const ACTIVE = field('boolean', 'False if this node ignores these users, because its plugins.auth is not builtin.')
const EFFECT = choice(['allow', 'deny'], { type: 'string' })
const API_ROLE = choice(API_ROLES, { type: 'string' })
const TOKEN_TENANT = orNull('string', 'The tenant that the token is restricted to, or null for a cluster-wide token.')

export const NAME_PAGE = {
  prefix: Type.String({ maxLength: USER_LIMITS.nameBytesMax, description: 'List only names that begin with this.' }),
  ...RECORD_PAGE,
}
export const DELETED = object({ deleted: field('string', 'The name of what was deleted.') })

function limitFields(typeOf: (isNumber: boolean) => string | string[]) {
  const entries = Object.entries(USER_LIMIT_OPTIONS).map(([name, { type, sentence }]) => {
    return [name, { type: typeOf(type === 'integer'), description: sentence }]
  })
  return Object.fromEntries(entries)
}

const NETWORKS = {
  items: TEXT,
  description:
    'The IP addresses and CIDR ranges from which the user may connect, and `unix` for Unix sockets. Its other clients are disconnected.',
}
const LIMITS = Type.Unsafe<UserLimits>({
  type: 'object',
  properties: {
    ...limitFields((isNumber) => (isNumber ? 'integer' : 'string')),
    networks: { type: 'array', ...NETWORKS },
  },
  description: "Limits in place of the tenant's. Absent if there are none.",
})
const LIMITED = optional({
  limits: LIMITS,
  cappedLimits: list(
    choice(CAPPED_LIMITS, { type: 'string' }),
    "The limits that a tenant's token has set. They apply only up to the tenant's settings. Absent if there are none.",
  ),
})
export const NEW_LIMITS = Type.Unsafe<UserLimitsInput | null>({
  type: ['object', 'null'],
  properties: {
    ...limitFields((isNumber) => [...(isNumber ? ['integer'] : []), 'string', 'null']),
    networks: { type: ['array', 'string', 'null'], ...NETWORKS },
  },
  description: 'Replaces all limits, including `networks`. A size may have a unit, as in "1GiB".',
})

const SETTABLE = {
  roles: refine(list(NAME), {
    maxItems: USER_LIMITS.rolesMax,
    description:
      'User roles, in the order in which their ACL entries are checked. An empty list stands for the user role `default`.',
  }),
  disabled: field('boolean', 'A disabled user is disconnected and cannot log in.'),
  clientId: orNull('string', 'The only client id that the user may connect with, or null for any.'),
}
const USER_CHANGE_FIELDS = {
  password: Type.String({ minLength: 1, maxLength: USER_LIMITS.passwordCharsMax }),
  passwordHash: orNull('string', 'A hash instead of `password`, or null for a user who logs in with a certificate.'),
  ...SETTABLE,
  limits: NEW_LIMITS,
}
const generatePassword = field('boolean', 'Generate a secret as the password. Only the response contains it.')
export const USER_CHANGE = object(optional({ ...USER_CHANGE_FIELDS, generatePassword, version: IF_VERSION }))
export const NEW_USER = object({ name: NAME, ...optional({ ...USER_CHANGE_FIELDS, generatePassword }) })
export const BATCH_USER = object({ name: NAME, ...optional(USER_CHANGE_FIELDS) })

const USER_FIELDS = {
  tenant: TEXT,
  name: TEXT,
  ...SETTABLE,
  hasPassword: field('boolean'),
  createdMs: CREATED,
  version: VERSION,
  ...LIMITED,
}
const USER = warned(USER_FIELDS)
export const SHOWN_USER = warned({
  ...USER_FIELDS,
  effectiveLimits: Type.Optional(
    refine(LIMITS, { description: "The user's own limits, together with those from its roles." }),
  ),
})
const SECRET = field('string', 'The generated secret. It is shown only once.')
export const CHANGED_USER = warned({ ...USER_FIELDS, password: Type.Optional(SECRET) })
export const CREATED_USER = warned({ ...USER_FIELDS, active: ACTIVE, password: Type.Optional(SECRET) })
export const USERS = object({
  users: list(USER),
  next: NEXT,
  total: field('integer', 'Number of users in the tenant, regardless of `prefix`.'),
  active: ACTIVE,
  tenantFromUser: field('boolean', 'Whether this node reads the text before a / in a login as the tenant.'),
})
const IMPORTED_FIELDS = {
  created: field('integer'),
  updated: field('integer'),
  unchanged: field('integer', 'Number of users that an update would not change.'),
  skipped: field('integer', 'Number of users that already existed, with `onConflict=skip`.'),
  secrets: Type.Optional(
    list(
      object({
        username: field('string', 'The MQTT user name.'),
        password: SECRET,
        clientId: SETTABLE.clientId,
        passwordHash: TEXT,
      }),
      'With `generate`. It is empty in a dry run.',
    ),
  ),
}
export const IMPORTED = warned(IMPORTED_FIELDS)
export const COMPARISON = object({
  exists: field('boolean'),
  hasSameHash: field('boolean', 'Whether the stored hash is the given `passwordHash`.'),
  clientId: SETTABLE.clientId,
})
export const IMPORTED_BATCH = warned({
  ...IMPORTED_FIELDS,
  stored: Type.Optional(
    list(COMPARISON, 'With `compare`: the state of each given user after the request, in the same order.'),
  ),
})
export const ACCESS = object({
  allowed: field('boolean'),
  reason: TEXT,
  clientId: field('string', 'The client id that was tested.'),
  matches: list(
    object({ role: TEXT, rule: field('integer', 'Position in the role, from 1.'), effect: EFFECT, pattern: TEXT }),
    'The first 100 patterns that match the topic or overlap the filter, in the order of checking.',
  ),
  notes: list(
    TEXT,
    "What else affects a request that the roles allow: a ban, the tenant's state, a prefix or a message rule.",
  ),
})

export const RULES = list(
  object({
    effect: EFFECT,
    action: choice(['publish', 'subscribe', 'both'], { type: 'string' }),
    topics: list(TEXT, 'Topic filters. %u is the user, %c the client id and %t the tenant.'),
  }),
  'The first matching entry wins. What no entry allows is denied.',
)
export const ROLE = warned({
  tenant: TEXT,
  name: TEXT,
  rules: RULES,
  ...LIMITED,
  initial: field('boolean', 'True for a default role that has kept its full access from release 0.8.0 or earlier.'),
  version: VERSION,
})
export const ROLES = object({ roles: list(ROLE), next: NEXT })

const TOKEN_FIELDS = {
  tenant: TOKEN_TENANT,
  name: TEXT,
  role: API_ROLE,
  createdMs: CREATED,
  expiresMs: orNull('integer', 'Time of expiry, in milliseconds since 1970, or null if the token does not expire.'),
}
export const NEW_TOKEN = object({
  name: field('string', '1 to 64 letters, digits and _ @ -'),
  role: API_ROLE,
  expiresSeconds: Type.Optional(
    Type.Integer({ minimum: 1, maximum: 0xffff_ffff, description: 'Lifetime. Default: unlimited.' }),
  ),
})
export const CREATED_TOKEN = object({ ...TOKEN_FIELDS, token: field('string', 'The secret. It is shown only once.') })
export const TOKENS = object({ tokens: list(object(TOKEN_FIELDS)), next: NEXT })
export const CALLER = object({
  name: field('string', 'The name of the token, or `anybody` on a node that requires none.'),
  role: API_ROLE,
  tenant: TOKEN_TENANT,
})
