import { withWarnings } from '../../admin/typing-warnings.ts'
import { ACCESS_ACTIONS, type AccessQuery, testAccess } from '../../admin/users/access.ts'
import {
  CONFLICT_POLICIES,
  PBKDF2_FORM,
  PBKDF2_PATTERN,
  SALT_POSITIONS,
  USER_FORMATS,
  type UserFormat,
} from '../../admin/users/files/formats.ts'
import type { ReadOptions } from '../../admin/users/files/read.ts'
import { type NameQuery, PAGE_DEFAULT } from '../../admin/users/paging.ts'
import type { RoleAdmin } from '../../admin/users/role-admin.ts'
import type { TokenRequest, Tokens } from '../../admin/users/tokens.ts'
import type { ImportOptions, UserAdmin } from '../../admin/users/user-admin.ts'
import type { UserInput } from '../../admin/users/user-input.ts'
import type { Role } from '../../auth/builtin/records.ts'
import { BrokerError } from '../../base/errors.ts'
import { FairPool } from '../../base/fair-pool.ts'
import { RECORD_LIMITS, type RecordReader } from '../../kv/records/index.ts'
import type { ApiRequest, ApiRoute } from '../routes.ts'
import { list, object } from './session-schemas.ts'
import * as schemas from './user-schemas.ts'

export interface UserServices {
  records: RecordReader
  users: UserAdmin
  roles: RoleAdmin
  tokens: Tokens
}

const TENANT = '/tenants/:tenant'
const UPLOAD_BYTES_MAX = 4 * 1024 * 1024
/** Maximum total size of the files being imported. A parsed file of short names takes about 30 times its size. */
const IMPORTS_BYTES_MAX = 3 * UPLOAD_BYTES_MAX
const FORMAT = { type: 'string', enum: USER_FORMATS }
const IMPORT_QUERY = {
  onConflict: {
    type: 'string',
    enum: CONFLICT_POLICIES,
    default: 'skip',
    description: 'Whether an existing user is left unchanged, or gets the fields that are given.',
  },
  dryRun: { type: 'boolean', default: false, description: 'Validate and count, but change nothing.' },
}
const FILE_TYPES: Readonly<Record<UserFormat, { type: string; extension: string }>> = {
  csv: { type: 'text/csv; charset=utf-8', extension: 'csv' },
  jsonl: { type: 'application/jsonl', extension: 'jsonl' },
  mosquitto: { type: 'text/plain; charset=utf-8', extension: 'passwd' },
}

/** The HTTP API routes for users, roles and stored API tokens. */
export function userRoutes(services: UserServices): ApiRoute[] {
  const { users, roles, tokens } = services
  return [...accountRoutes(services), ...bulkRoutes(users), ...roleRoutes(roles), ...tokenRoutes(tokens)]
}

function accountRoutes({ records, users, roles }: UserServices): ApiRoute[] {
  const read = { method: 'GET', role: 'read', tag: 'users' } as const
  const change = { role: 'admin', tag: 'users' } as const
  const one = `${TENANT}/users/:name`
  return [
    {
      ...read,
      path: `${TENANT}/users`,
      summary: "List a tenant's users by name.",
      query: schemas.NAME_PAGE,
      result: schemas.USERS,
      handle: (request) => users.list(request.params.tenant!, pageOf(request)),
    },
    {
      ...change,
      method: 'POST',
      path: `${TENANT}/users`,
      summary: 'Create a user.',
      body: schemas.NEW_USER,
      result: schemas.CREATED_USER,
      handle: ({ params, body, checkpoint }) => users.create(params.tenant!, body as UserInput, checkpoint),
    },
    {
      ...read,
      path: one,
      summary: 'Show a user.',
      result: schemas.USER,
      handle: ({ params }) => users.show(params.tenant!, params.name!),
    },
    {
      ...change,
      method: 'PUT',
      path: one,
      summary: 'Change the given fields of a user, and keep the others.',
      body: schemas.USER_CHANGE,
      result: schemas.USER,
      handle: ({ params, body, checkpoint }) =>
        users.update(params.tenant!, { ...(body as object), name: params.name! }, checkpoint),
    },
    {
      ...change,
      method: 'DELETE',
      path: one,
      summary: 'Delete a user and disconnect its clients. Its persistent sessions remain.',
      result: schemas.DELETED,
      handle: ({ params }) => users.delete(params.tenant!, params.name!).then(() => ({ deleted: params.name })),
    },
    {
      ...read,
      path: `${one}/access`,
      summary: 'Test whether a user may publish to a topic or subscribe to a filter, and show the matching rules.',
      query: {
        action: { type: 'string', enum: ACCESS_ACTIONS },
        topic: { type: 'string', description: 'A topic name, or a topic filter for `subscribe`.' },
        clientId: {
          type: 'string',
          maxLength: 1_024,
          description: "The value of %c. Default: the user's client id, or else its name.",
        },
      },
      needs: ['action', 'topic'],
      result: schemas.ACCESS,
      handle: ({ params, query: { action, topic, clientId } }) => {
        if (action === undefined || topic === undefined) {
          throw new BrokerError('INVALID_ARGUMENT', 'The query must have "action" and "topic"')
        }
        const user = users.show(params.tenant!, params.name!)
        return testAccess(records, roles, user, { action, topic, clientId } as AccessQuery)
      },
    },
  ]
}

/**
 * The routes for operations on many users. Their paths are not under `/users`, where they could collide with the path
 * of a user of the same name.
 */
function bulkRoutes(users: UserAdmin): ApiRoute[] {
  const imports = new FairPool({
    capacity: IMPORTS_BYTES_MAX,
    reserve: UPLOAD_BYTES_MAX,
    refusal: 'Too many files of users are being imported on this node: retry later',
  })
  const common = { role: 'admin', tag: 'users' } as const
  return [
    {
      ...common,
      method: 'POST',
      path: `${TENANT}/user-batch`,
      summary: `Create or update up to ${RECORD_LIMITS.batchMax} users. If one is invalid, nothing is changed.`,
      query: IMPORT_QUERY,
      body: object({ users: { ...list(schemas.NEW_USER), maxItems: RECORD_LIMITS.batchMax } }),
      bodyBytesMax: 2 * RECORD_LIMITS.batchBytesMax,
      result: schemas.IMPORTED,
      handle: (request) => {
        return users.import(request.params.tenant!, (request.body as { users: UserInput[] }).users, importOf(request))
      },
    },
    {
      ...common,
      method: 'POST',
      path: `${TENANT}/user-import`,
      summary: 'Import a file of users of up to 4 MiB. If it has an error, nothing is changed.',
      query: {
        ...IMPORT_QUERY,
        format: { ...FORMAT, description: 'Default: detected from the content.' },
        ignoreUnknown: { type: 'boolean', default: false, description: 'Skip unknown columns and fields.' },
        saltPosition: {
          type: 'string',
          enum: SALT_POSITIONS,
          description: "EMQX's salt_position, if its algorithm is sha256 or sha512.",
        },
        pbkdf2: { type: 'string', pattern: PBKDF2_PATTERN, description: `If the algorithm is pbkdf2: ${PBKDF2_FORM}.` },
        exact: {
          type: 'boolean',
          default: false,
          description: 'Accept names that look like a typing error, a comment, a total or a login.',
        },
      },
      body: 'bytes',
      bodyBytesMax: UPLOAD_BYTES_MAX,
      result: schemas.IMPORTED,
      handle: async (request) => {
        const { params, query, body } = request
        const warnings: string[] = []
        const { readUpload } = await import('../../admin/users/files/upload.ts')
        const options = {
          ...(query as ReadOptions),
          ignoreUnknown: query.ignoreUnknown === 'true',
          exact: query.exact === 'true',
          tenantFromUser: users.tenantFromUser,
          onWarning: (warning: string) => void warnings.push(warning),
        }
        const file = (body as Buffer | null) ?? Buffer.alloc(0)
        let evicted: BrokerError | null = null
        const share = imports.take(request.holder, file.length || 1, (error) => {
          evicted = error
        })
        const checkpoint = () => (evicted === null ? request.checkpoint() : Promise.reject(evicted))
        try {
          const inputs = await readUpload(file, params.tenant!, options, checkpoint)
          // An import that has begun to write is not evicted, because it would be left half done.
          share.pin()
          return withWarnings(await users.import(params.tenant!, inputs, importOf(request)), warnings)
        } finally {
          share.release()
        }
      },
    },
    {
      ...common,
      method: 'GET',
      path: `${TENANT}/user-export`,
      summary: "Download a tenant's users, with their password hashes.",
      query: { format: { ...FORMAT, default: 'csv' } },
      result: { description: 'A file for `flockmq users import`.' },
      download: async ({ params, query }) => {
        const format = (query.format ?? 'csv') as UserFormat
        const { type, extension } = FILE_TYPES[format]
        const { writeUsers } = await import('../../admin/users/files/write.ts')
        const body = writeUsers(users.export(params.tenant!), format)
        return { body, type, filename: `users-${params.tenant}.${extension}` }
      },
    },
  ]
}

function roleRoutes(roles: RoleAdmin): ApiRoute[] {
  const common = { tag: 'roles', path: `${TENANT}/roles/:name`, result: schemas.ROLE }
  return [
    {
      ...common,
      method: 'GET',
      role: 'read',
      path: `${TENANT}/roles`,
      summary: "List a tenant's roles by name. The first page also begins with the default role.",
      query: schemas.NAME_PAGE,
      result: schemas.ROLES,
      handle: (request) => roles.list(request.params.tenant!, pageOf(request)),
    },
    {
      ...common,
      method: 'GET',
      role: 'read',
      summary: 'Show a role.',
      handle: ({ params }) => roles.show(params.tenant!, params.name!),
    },
    {
      ...common,
      method: 'PUT',
      role: 'admin',
      summary: 'Create a role, or replace its rules. This also affects connected clients.',
      body: object({ rules: schemas.RULES }),
      handle: ({ params, body }) => roles.set({ ...(body as Role), tenant: params.tenant!, name: params.name! }),
    },
    {
      ...common,
      method: 'DELETE',
      role: 'admin',
      summary: 'Delete a role. Its users lose its rules. Deleting the default role resets it to full access.',
      result: schemas.DELETED,
      handle: ({ params }) => roles.delete(params.tenant!, params.name!).then(() => ({ deleted: params.name })),
    },
  ]
}

function tokenRoutes(tokens: Tokens): ApiRoute[] {
  const common = { role: 'admin', tag: 'tokens' } as const
  const routesUnder = (prefix: string, listed: string, one: string): ApiRoute[] => [
    {
      ...common,
      method: 'GET',
      path: `${prefix}/tokens`,
      summary: `List ${listed}, without their secrets.`,
      query: schemas.PAGE,
      result: schemas.TOKENS,
      handle: (request) => tokens.list(request.params.tenant ?? null, pageOf(request)),
    },
    {
      ...common,
      method: 'POST',
      path: `${prefix}/tokens`,
      summary: `Create ${one}. Only this response contains its secret.`,
      body: schemas.NEW_TOKEN,
      result: schemas.CREATED_TOKEN,
      handle: ({ params, body, caller }) => {
        return tokens.create({ ...(body as TokenRequest), tenant: params.tenant ?? null }, caller)
      },
    },
    {
      ...common,
      method: 'DELETE',
      path: `${prefix}/tokens/:name`,
      summary: `Delete ${one}, and end its open streams.`,
      result: schemas.DELETED,
      handle: ({ params }) => tokens.delete(params.tenant ?? null, params.name!).then(() => ({ deleted: params.name })),
    },
  ]
  return [
    {
      ...common,
      method: 'GET',
      role: 'read',
      anyTenant: true,
      path: '/whoami',
      summary: "Show the caller's own name, role and tenant. Every token may call it.",
      result: schemas.CALLER,
      handle: ({ caller: { name, role, tenant } }) => ({ name, role, tenant }),
    },
    ...routesUnder('', 'all stored API tokens', 'a cluster-wide API token'),
    ...routesUnder(TENANT, "a tenant's stored API tokens", 'an API token that is restricted to the tenant'),
  ]
}

function pageOf({ query: { prefix, after, limit } }: ApiRequest): NameQuery {
  return { prefix, after, limit: limit === undefined ? PAGE_DEFAULT : Number(limit) }
}

function importOf({ query, checkpoint }: ApiRequest): ImportOptions {
  return { onConflict: query.onConflict === 'update' ? 'update' : 'skip', dryRun: query.dryRun === 'true', checkpoint }
}
