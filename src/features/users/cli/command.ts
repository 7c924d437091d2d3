import type { Body, Result } from '../../../api-client/client.ts'
import { type GeneratedSecret, generateSecret } from '../../../auth/generated-secret.ts'
import { splitUserName } from '../../../auth/identity.ts'
import { apiRequest, apiRequestTo } from '../../../command/api-client.ts'
import type { Command, Finish } from '../../../command/commander.ts'
import { type TenantFlags, withTenantTitle } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { readNewPassword } from '../../../command/prompt.ts'
import { formatJson, formatLine, formatTable } from '../../../command/table.ts'
import { targetOf } from '../../../command/target.ts'
import { formatWarnings } from '../../../command/typed-names.ts'
import { DEFAULT_TENANT } from '../../../domain/ids.ts'
import { markStray } from '../../../domain/stray-characters.ts'
import { formatLimitPairs } from '../../../tenant/user-limits.ts'
import { userWarnings } from '../../typing-warnings.ts'
import { declareUsers, type Flags } from './declaration.ts'
import { warnOfLoginObstacles } from './login-obstacles.ts'
import { readsTenantFromUser, warnOfMissingRole } from './logins.ts'
import { changedLimits, formatNext, writeWithLimits } from './options.ts'
import { addPasswd } from './passwd.ts'
import { addRoles } from './roles.ts'
import { showSecret } from './show-secret.ts'
import { addTokens } from './tokens.ts'

type UserList = Result<'GET /tenants/{tenant}/users'>
type UserInfo = UserList['users'][number]
type UserChange = Body<'PUT /tenants/{tenant}/users/{name}'>

const INACTIVE = 'This node does not use these users for logins: set plugins.auth to builtin and restart it.\n'

/** Adds the commands for users, roles and API tokens. Those that work on a whole file are imported only when they run. */
export function addUsers(program: Command, finish: Finish): void {
  const commands = declareUsers(program)
  commands.list.action(async (flags) => finish(await listUsers(flags)))
  commands.add.action(async (login, flags) => finish(await addUser(flags, login)))
  commands.show.action(async (login, flags) => finish(await showUser(flags, login)))
  commands.passwd.action(async (login, flags) => finish(await changePassword(flags, login)))
  commands.set.action(async (login, flags) => finish(await setUser(flags, login)))
  commands.disable.action(async (login, flags) => finish(await changeUser(flags, login, { disabled: true })))
  commands.enable.action(async (login, flags) => finish(await changeUser(flags, login, { disabled: false })))
  commands.delete.action(async (login, flags) => finish(await deleteUser(flags, login)))
  commands.test.action(async (login, action, topic, flags) => finish(await testUser(flags, login, action, topic)))
  commands.import.action(async (file, flags) => finish(await (await import('./import.ts')).importUsers(file, flags)))
  commands.export.action(async (file, flags) => finish(await (await import('./export.ts')).exportUsers(file, flags)))
  commands.generate.action(async (file, flags) => {
    const { tenant } = commands.list.opts()
    finish(await (await import('./generate.ts')).generateSecrets(file, { ...flags, tenant }))
  })
  addRoles(program, finish)
  addTokens(program, finish)
  addPasswd(program, finish)
}

async function listUsers(flags: Flags<'list'>): Promise<number> {
  const { tenant, prefix, after, limit } = flags
  const list = await apiRequest(flags, 'GET /tenants/{tenant}/users', {
    to: 'list users',
    params: { tenant },
    query: { prefix, after, limit },
  })
  const format = ({ users, next, total, active }: UserList) => {
    const table = users.length === 0 ? '' : formatUsers(users)
    return `${table}${users.length} of ${total} users\n${formatNext(next)}${active ? '' : INACTIVE}`
  }
  return show(flags, list, withTenantTitle(flags, format))
}

async function addUser(flags: Flags<'add'>, login: string): Promise<number> {
  const { tenant, name } = await nameOf(login, flags)
  const limits = changedLimits(flags.limits)
  const secret = flags.generate ? generateSecret() : null
  const password = await passwordOf(flags, secret)
  const target = targetOf(flags)
  const user = await apiRequestTo(target, 'POST /tenants/{tenant}/users', {
    to: 'create the user',
    params: { tenant },
    body: { name, ...password, ...accessOf(flags), ...limits },
  }).catch((error: Error) => failWithAdvice(error, secret))
  if (user.roles.length === 0) await warnOfMissingRole(target, tenant)
  if (!flags.json && user.warnings) process.stderr.write(formatWarnings(user.warnings))
  if (secret === null) return show(flags, user, () => `created ${tenant}/${name}\n${user.active ? '' : INACTIVE}`)
  return await showLogin(flags, user, secret, 'created')
}

async function changePassword(flags: Flags<'passwd'>, login: string): Promise<number> {
  const secret = flags.generate ? generateSecret() : null
  const body = await passwordOf(flags, secret)
  if (secret === null) return await changeUser(flags, login, body)
  const user = await putUser(flags, login, body).catch((error: Error) => failWithAdvice(error, secret))
  return await showLogin(flags, user, secret, 'changed')
}

/** Prints the secret before the checks, so that it is not lost if they hang and the command is interrupted. */
async function showLogin(
  flags: TenantFlags,
  user: UserInfo,
  { password }: GeneratedSecret,
  verb: string,
): Promise<number> {
  const output = flags.json ? formatJson({ ...user, password }, 2) : `${password}\n`
  const exitCode = showSecret(output, `${verb} ${user.tenant}/${user.name}`)
  await warnOfLoginObstacles(targetOf(flags), [user.tenant], user)
  return exitCode
}

/** Rethrows an error. Unless the request was refused, the node may have stored a secret that is never printed. */
function failWithAdvice(error: Error, secret: GeneratedSecret | null): never {
  const { status = 500, code } = (error.cause ?? { status: 0 }) as { status?: number; code?: string }
  if (secret === null || status < 500 || code === 'ECONNREFUSED') throw error
  const advice =
    'If the change was applied, its secret is lost: generate another with `flockmq users passwd --generate`.'
  throw new CommandError(EXIT.failed, `${error.message}\n${advice}`, { cause: error })
}

async function readUser(flags: TenantFlags, login: string): Promise<Result<'GET /tenants/{tenant}/users/{name}'>> {
  return await apiRequest(flags, 'GET /tenants/{tenant}/users/{name}', {
    to: 'show the user',
    params: await nameOf(login, flags),
  })
}

async function showUser(flags: TenantFlags, login: string): Promise<number> {
  const user = await readUser(flags, login)
  const limits = formatLimitPairs(user.effectiveLimits).join(' ')
  return show(flags, user, () => formatUsers([user]) + (limits && `Limits, with those of its roles: ${limits}\n`))
}

async function setUser(flags: Flags<'set'>, login: string): Promise<number> {
  const access = accessOf(flags)
  if (Object.keys(access).length === 0 && flags.limits === undefined)
    throw new CommandError(EXIT.usage, 'Give --role, --client-id or --limits')
  const read = () => readUser(flags, login)
  return await writeWithLimits(flags.limits, read, (limits) => changeUser(flags, login, { ...access, ...limits }))
}

async function changeUser(flags: TenantFlags, login: string, body: UserChange): Promise<number> {
  return show(flags, await putUser(flags, login, body), (user) => formatUsers([user]))
}

async function putUser(flags: TenantFlags, login: string, body: UserChange): Promise<UserInfo> {
  return await apiRequest(flags, 'PUT /tenants/{tenant}/users/{name}', {
    to: 'change the user',
    params: await nameOf(login, flags),
    body,
  })
}

async function deleteUser(flags: TenantFlags, login: string): Promise<number> {
  const deleted = await apiRequest(flags, 'DELETE /tenants/{tenant}/users/{name}', {
    to: 'delete the user',
    params: await nameOf(login, flags),
  })
  return show(flags, deleted, () => `deleted ${login}\n`)
}

async function testUser(
  flags: Flags<'test'>,
  login: string,
  action: 'publish' | 'subscribe',
  topic: string,
): Promise<number> {
  const result = await apiRequest(flags, 'GET /tenants/{tenant}/users/{name}/access', {
    to: 'test access',
    params: await nameOf(login, flags),
    query: { action, topic, clientId: flags.clientId },
  })
  show(flags, result, ({ allowed, reason, matches, notes = [] }) => {
    const rows = matches.map(({ role, rule, effect, pattern }) => [role, String(rule), effect, markStray(pattern)])
    const table = rows.length > 1 ? formatTable([['ROLE', 'ENTRY', 'EFFECT', 'PATTERN'], ...rows]) : ''
    return `${allowed ? 'allowed' : 'denied'}: ${reason}\n${table}${notes.map((note) => formatLine(`note: ${note}`)).join('')}`
  })
  return result.allowed ? EXIT.ok : EXIT.failed
}

/** Returns the fields that set a user's password. Of a generated secret, only the hash is sent. */
async function passwordOf(
  { stdin = false, password }: Partial<Flags<'add'>>,
  secret: GeneratedSecret | null,
): Promise<UserChange> {
  if (secret !== null) return { passwordHash: secret.passwordHash }
  if (password === false) return {}
  if (stdin || process.stdin.isTTY) return { password: await readNewPassword(stdin) }
  throw new CommandError(EXIT.usage, 'Cannot prompt for a password without a terminal: use --stdin or --generate')
}

function accessOf({ role, clientId }: Flags<'set'>): UserChange {
  return { ...(role && { roles: role }), ...(clientId !== undefined && { clientId: clientId || null }) }
}

/**
 * Splits a login such as `acme/alice` into tenant and user name. If `--tenant` already names a tenant other than the
 * default, or the node has `plugins.tenantFromUser: false`, nothing is split: the whole login is the user name, even if it contains `/`.
 */
async function nameOf(login: string, flags: TenantFlags): Promise<{ tenant: string; name: string }> {
  const { tenant } = flags
  const isSplit = tenant === DEFAULT_TENANT && login.includes('/') && (await readsTenantFromUser(flags))
  const name = isSplit ? splitUserName(login) : { tenant, user: login }
  if (name.tenant !== '' && name.user !== '') return { tenant: name.tenant, name: name.user }
  throw new CommandError(EXIT.usage, `"${login}" is not a login name: write NAME or TENANT/NAME`)
}

function formatUsers(users: readonly UserInfo[]): string {
  const hasLimits = users.some(({ limits }) => limits !== undefined)
  const rows = users.map(({ name, roles, disabled, hasPassword, clientId, limits }) => [
    markStray(name),
    roles.map(markStray).join(', ') || 'default',
    disabled ? 'disabled' : 'enabled',
    hasPassword ? 'yes' : 'no',
    markStray(clientId ?? 'any'),
    ...(hasLimits ? [formatLimitPairs(limits).join(' ') || '-'] : []),
  ])
  return (
    formatTable([['USER', 'ROLES', 'STATE', 'PASSWORD', 'CLIENT ID', ...(hasLimits ? ['LIMITS'] : [])], ...rows]) +
    formatWarnings([...new Set(users.flatMap((user) => user.warnings ?? userWarnings(user)))])
  )
}
