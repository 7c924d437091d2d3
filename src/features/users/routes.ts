import { Type } from '@sinclair/typebox'
import { downloadRoute, type QueryOf, route, type Scope } from '../../api/define-route.ts'
import { RECORD_PAGE } from '../../api/paging.ts'
import type { ApiCaller, ApiRequest } from '../../api/routes.ts'
import { choice, field, IF_VERSION, list, object, optional, refine } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../domain/ids.ts'
import { RECORD_LIMITS, type RecordReader } from '../../kv/records/index.ts'
import { PAGE_DEFAULT } from '../../mqtt/paging.ts'
import { FairPool } from '../../rpc/access/fair-pool.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { withWarnings } from '../typing-warnings.ts'
import { ACCESS_ACTIONS, type AccessQuery, testAccess } from './access.ts'
import type { Ceiling } from './ceiling.ts'
import {
  CONFLICT_POLICIES,
  PBKDF2_FORM,
  PBKDF2_PATTERN,
  SALT_POSITIONS,
  USER_FORMATS,
  type UserFormat,
} from './files/formats.ts'
import type { NameQuery, RoleAdmin } from './role-admin.ts'
import * as schemas from './schemas.ts'
import { SECRETS_MAX, withSecret } from './secrets.ts'
import type { Tokens } from './tokens.ts'
import type { ChangeOptions, ImportOptions, UserAdmin } from './user-admin.ts'

export interface UserDependencies {
  records: RecordReader
  users: UserAdmin
  roles: RoleAdmin
  tokens: Tokens
  settings: SettingsSource
  /** Returns sentences about what affects a request that the user's roles allow. */
  accessNotes(
    user: { tenant: string; name: string },
    clientId: string,
    query: Pick<AccessQuery, 'action' | 'topic'>,
  ): string[]
  /** Whether a node's configuration file defines the role. */
  isDeclared(role: { tenant: string; name: string }): boolean
}

const UPLOAD_BYTES_MAX = 4 * 1024 * 1024
/** Maximum total size of the files being imported. A parsed file of short names takes about 30 times its size. */
const IMPORTS_BYTES_MAX = 3 * UPLOAD_BYTES_MAX
/** The memory of a user of an import, until all are written. */
const PARSED_USER_BYTES = 400
const FORMAT = choice(USER_FORMATS, { type: 'string' })
const IMPORT_QUERY = {
  onConflict: choice(CONFLICT_POLICIES, {
    type: 'string',
    default: 'skip',
    description:
      'Whether an existing user is left unchanged, or gets the fields that are given. With `generate`, `rotate` also replaces its password.',
  }),
  dryRun: Type.Boolean({ default: false, description: 'Validate and count, but change nothing.' }),
  generate: Type.Boolean({
    default: false,
    description: `Generate a secret for each new user without a password or hash, at most ${SECRETS_MAX}. Only the response contains them, which may be an error response.`,
  }),
}
const FILE_TYPES: Readonly<Record<UserFormat, { type: string; extension: string }>> = {
  csv: { type: 'text/csv; charset=utf-8', extension: 'csv' },
  jsonl: { type: 'application/jsonl', extension: 'jsonl' },
  mosquitto: { type: 'text/plain; charset=utf-8', extension: 'passwd' },
}

/** The HTTP API routes for users, roles and stored API tokens. */
export function userRoutes(dependencies: UserDependencies) {
  return [
    ...accountRoutes(dependencies),
    ...bulkRoutes(dependencies),
    ...roleRoutes(dependencies),
    ...tokenRoutes(dependencies.tokens),
  ]
}

function accountRoutes(dependencies: UserDependencies) {
  const { records, users, roles, settings, accessNotes } = dependencies
  return [
    route('GET /tenants/{tenant}/users', {
      role: 'read',
      tag: 'users',
      summary: "List a tenant's users by name.",
      query: schemas.NAME_PAGE,
      result: schemas.USERS,
      handle: (request) => users.list(request.params.tenant, pageOf(request.query)),
    }),
    route('POST /tenants/{tenant}/users', {
      role: 'admin',
      tag: 'users',
      summary: 'Create a user.',
      body: schemas.NEW_USER,
      result: schemas.CREATED_USER,
      handle: ({ params, body, ...request }) =>
        withSecret(body, (input) => users.create(params.tenant, input, changeOf(dependencies, request))),
    }),
    route('GET /tenants/{tenant}/users/{name}', {
      role: 'read',
      tag: 'users',
      summary: 'Show a user.',
      result: schemas.SHOWN_USER,
      handle: ({ params }) => users.show(params.tenant, params.name, settings.of(params.tenant as TenantId)),
    }),
    route('PUT /tenants/{tenant}/users/{name}', {
      role: 'admin',
      tag: 'users',
      summary: 'Change the given fields of a user, and keep the others.',
      body: schemas.USER_CHANGE,
      result: schemas.CHANGED_USER,
      handle: ({ params, body: { version, ...body }, ...request }) =>
        withSecret({ ...body, name: params.name }, (input) =>
          users.update(params.tenant, input, { ...changeOf(dependencies, request), version }),
        ),
    }),
    route('DELETE /tenants/{tenant}/users/{name}', {
      role: 'admin',
      tag: 'users',
      summary: 'Delete a user and disconnect its clients. Its persistent sessions remain.',
      result: schemas.DELETED,
      handle: ({ params }) => users.delete(params.tenant, params.name).then(() => ({ deleted: params.name })),
    }),
    route('GET /tenants/{tenant}/users/{name}/access', {
      role: 'read',
      tag: 'users',
      summary:
        'Test whether a user may publish to a topic or subscribe to a filter, and show the matching ACL entries.',
      query: {
        action: choice(ACCESS_ACTIONS, { type: 'string' }),
        topic: field('string', 'A topic name, or a topic filter for `subscribe`.'),
        clientId: Type.String({
          maxLength: 1_024,
          description: "The value of %c. Default: the user's client id, or else its name.",
        }),
      },
      requiredQuery: ['action', 'topic'],
      result: schemas.ACCESS,
      handle: ({ params, query: { action, topic, clientId } }) => {
        if (action === undefined || topic === undefined) {
          throw new BrokerError('INVALID_ARGUMENT', 'The query must have "action" and "topic"')
        }
        const user = users.show(params.tenant, params.name)
        const { streamReplay, delayedPublish } = settings.of(user.tenant as TenantId)
        const result = testAccess(records, roles, user, { action, topic, clientId, streamReplay, delayedPublish })
        return { ...result, notes: result.allowed ? accessNotes(user, result.clientId, { action, topic }) : [] }
      },
    }),
  ]
}

/**
 * The routes for operations on many users. Their paths are not under `/users`, where they could collide with the path
 * of a user of the same name.
 */
function bulkRoutes(dependencies: UserDependencies) {
  const { users } = dependencies
  const imports = new FairPool({
    capacity: IMPORTS_BYTES_MAX,
    reserve: UPLOAD_BYTES_MAX,
    refusal: 'Too many files of users are being imported on this node: retry later',
  })
  return [
    route('POST /tenants/{tenant}/user-batch', {
      role: 'admin',
      tag: 'users',
      summary: `Create or update up to ${RECORD_LIMITS.batchMax} users. If one is invalid, nothing is changed.`,
      query: {
        ...IMPORT_QUERY,
        compare: Type.Boolean({ default: false, description: 'Add `stored` to the response.' }),
      },
      body: object({ users: refine(list(schemas.BATCH_USER), { maxItems: RECORD_LIMITS.batchMax }) }),
      bodyBytesMax: 2 * RECORD_LIMITS.batchBytesMax,
      result: schemas.IMPORTED_BATCH,
      handle: async (request) => {
        const { params, query, body } = request
        const result = await users.import(params.tenant, body.users, importOf(dependencies, request))
        return query.compare
          ? { ...result, stored: body.users.map((user) => users.compare(params.tenant, user)) }
          : result
      },
    }),
    route('POST /tenants/{tenant}/user-import', {
      role: 'admin',
      tag: 'users',
      summary: 'Import a file of users of up to 4 MiB. If it has an error, nothing is changed.',
      query: {
        ...IMPORT_QUERY,
        format: refine(FORMAT, { description: 'Default: detected from the content.' }),
        ignoreUnknown: Type.Boolean({ default: false, description: 'Skip unknown columns and fields.' }),
        saltPosition: choice(SALT_POSITIONS, {
          type: 'string',
          description: "EMQX's salt_position, if its algorithm is sha256 or sha512.",
        }),
        pbkdf2: Type.String({ pattern: PBKDF2_PATTERN, description: `If the algorithm is pbkdf2: ${PBKDF2_FORM}.` }),
        exact: Type.Boolean({
          default: false,
          description: 'Accept names that look like a typing error, a comment, a total or a login.',
        }),
      },
      body: 'bytes',
      bodyBytesMax: UPLOAD_BYTES_MAX,
      result: schemas.IMPORTED,
      handle: async (request) => {
        const { params, query, body: file } = request
        const warnings: string[] = []
        const { readUpload } = await import('./files/upload.ts')
        const importOptions = importOf(dependencies, request)
        const options = {
          ...query,
          count: await users.importCounter(params.tenant, importOptions),
          ignoreUnknown: query.ignoreUnknown === true,
          exact: query.exact === true,
          tenantFromUser: users.tenantFromUser,
          onWarning: (warning: string) => void warnings.push(warning),
          onUser: () => request.charge.add(PARSED_USER_BYTES),
        }
        let evicted: BrokerError | null = null
        const share = imports.take(request.holder, file.length || 1, (error) => {
          evicted = error
        })
        const checkpoint = () => (evicted === null ? request.checkpoint() : Promise.reject(evicted))
        try {
          const inputs = await readUpload(file, params.tenant, options, checkpoint)
          // An import that has begun to write is not evicted, because it would be left half done.
          share.pin()
          return withWarnings(await users.import(params.tenant, inputs, importOptions), warnings)
        } finally {
          share.release()
        }
      },
    }),
    downloadRoute('GET /tenants/{tenant}/user-export', {
      role: 'admin',
      tag: 'users',
      summary: "Download a tenant's users, with their password hashes.",
      query: { format: refine(FORMAT, { default: 'csv' }) },
      result: { description: 'A file for `flockmq users import`.' },
      download: async ({ params, query }) => {
        const format = query.format ?? 'csv'
        const { type, extension } = FILE_TYPES[format]
        const { writeUsers } = await import('./files/write.ts')
        const body = writeUsers(users.export(params.tenant), format)
        return { body, type, filename: `users-${params.tenant}.${extension}` }
      },
    }),
  ]
}

function roleRoutes(dependencies: UserDependencies) {
  const { roles } = dependencies
  const editable = ({ tenant, name }: { tenant: string; name: string }) => {
    if (!dependencies.isDeclared({ tenant, name })) return { tenant, name }
    throw new BrokerError(
      'CONFLICT',
      `User role "${name}" is defined in a node's configuration file: change or remove it there, and reload`,
    )
  }
  return [
    route('GET /tenants/{tenant}/roles', {
      role: 'read',
      tag: 'roles',
      summary: "List a tenant's user roles by name. The first page also begins with the default role.",
      query: schemas.NAME_PAGE,
      result: schemas.ROLES,
      handle: (request) => roles.list(request.params.tenant, pageOf(request.query)),
    }),
    route('GET /tenants/{tenant}/roles/{name}', {
      role: 'read',
      tag: 'roles',
      summary: 'Show a user role.',
      result: schemas.ROLE,
      handle: ({ params }) => roles.show(params.tenant, params.name),
    }),
    route('PUT /tenants/{tenant}/roles/{name}', {
      role: 'admin',
      tag: 'roles',
      summary:
        'Create a user role, or replace its ACL entries, its limits or both. This also affects connected clients.',
      body: object(optional({ rules: schemas.RULES, limits: schemas.NEW_LIMITS, version: IF_VERSION })),
      result: schemas.ROLE,
      handle: ({ params, body: { version, ...body }, caller }) =>
        roles.set({ ...body, ...editable(params) }, ceilingOf(dependencies, caller), version),
    }),
    route('DELETE /tenants/{tenant}/roles/{name}', {
      role: 'admin',
      tag: 'roles',
      summary: 'Delete a user role that no user has. The default role then allows nothing.',
      query: {
        force: Type.Boolean({
          default: false,
          description: 'Also delete it if users have it, unless it limits their networks. They lose its ACL entries.',
        }),
      },
      result: schemas.DELETED,
      handle: async ({ params, query, checkpoint }) => {
        const { tenant, name } = editable(params)
        await roles.delete(tenant, name, query.force === true, checkpoint)
        return { deleted: name }
      },
    }),
  ]
}

function tokenRoutes(tokens: Tokens) {
  const routesUnder = (prefix: Scope, listed: string, one: string) => [
    route(`GET ${prefix}/tokens`, {
      role: 'admin',
      tag: 'tokens',
      summary: `List ${listed}, without their secrets.`,
      query: RECORD_PAGE,
      result: schemas.TOKENS,
      handle: (request) => tokens.list(request.params.tenant ?? null, pageOf(request.query)),
    }),
    route(`POST ${prefix}/tokens`, {
      role: 'admin',
      tag: 'tokens',
      summary: `Create ${one}. Only this response contains its secret.`,
      body: schemas.NEW_TOKEN,
      result: schemas.CREATED_TOKEN,
      handle: ({ params, body, caller }) => {
        return tokens.create({ ...body, tenant: params.tenant ?? null }, caller)
      },
    }),
    route(`DELETE ${prefix}/tokens/{name}`, {
      role: 'admin',
      tag: 'tokens',
      summary: `Delete ${one}, and end its open streams. The name oidc:NAME ends that person's console sessions.`,
      result: schemas.DELETED,
      handle: ({ params }) => tokens.delete(params.tenant ?? null, params.name).then(() => ({ deleted: params.name })),
    }),
  ]
  return [
    route('GET /whoami', {
      role: 'read',
      anyTenant: true,
      tag: 'tokens',
      summary: "Show the caller's own name, API role and tenant. Every token may call it.",
      result: schemas.CALLER,
      handle: ({ caller: { name, role, tenant } }) => ({ name, role, tenant }),
    }),
    ...routesUnder('', 'all stored API tokens', 'a cluster-wide API token'),
    ...routesUnder(
      '/tenants/{tenant}',
      "a tenant's stored API tokens",
      'an API token that is restricted to the tenant',
    ),
  ]
}

function pageOf({ prefix, after, limit = PAGE_DEFAULT }: QueryOf<typeof schemas.NAME_PAGE>): NameQuery {
  return { prefix, after, limit }
}

function ceilingOf({ settings }: UserDependencies, { tenant }: ApiCaller): Ceiling | undefined {
  return tenant === null ? undefined : settings.of(tenant)
}

function changeOf(
  dependencies: UserDependencies,
  { caller, checkpoint }: Pick<ApiRequest, 'caller' | 'checkpoint'>,
): ChangeOptions {
  return { checkpoint, ceiling: ceilingOf(dependencies, caller) }
}

function importOf(
  dependencies: UserDependencies,
  { query, ...request }: ApiRequest<unknown, QueryOf<typeof IMPORT_QUERY>>,
): ImportOptions {
  const { onConflict = 'skip', dryRun = false, generate } = query
  const checkpoint = async (): Promise<void> => {
    await request.checkpoint()
    // A client that has left cannot receive secrets, so no more are stored.
    if (generate) request.signal().throwIfAborted()
  }
  return { onConflict, dryRun, generate, checkpoint, ceiling: ceilingOf(dependencies, request.caller) }
}
