import { Argument, type Command, Option } from 'commander'
import type { Body, Result } from '../../../api-client/client.ts'
import { type GeneratedSecret, generateSecret } from '../../../auth/generated-secret.ts'
import { splitUserName } from '../../../auth/identity.ts'
import { apiRequest, apiRequestTo } from '../../../cli/api-client.ts'
import { collect, examples, type TenantFlags, withTenant, withTenantTitle } from '../../../cli/common-options.ts'
import { CommandError, EXIT } from '../../../cli/exit.ts'
import { show } from '../../../cli/output.ts'
import { readNewPassword } from '../../../cli/prompt.ts'
import { formatJson, formatLine, formatTable } from '../../../cli/table.ts'
import { targetOf } from '../../../cli/target.ts'
import { EXACT, formatWarnings } from '../../../cli/typed-names.ts'
import { DEFAULT_TENANT } from '../../../model/ids.ts'
import { markStray } from '../../../model/stray-characters.ts'
import { formatLimitPairs } from '../../../tenant/user-limits.ts'
import { userWarnings } from '../../typing-warnings.ts'
import { CONFLICT_POLICIES, PBKDF2_FORM, SALT_POSITIONS, USER_FORMATS } from '../files/formats.ts'
import { warnOfFullAccess } from './default-role.ts'
import { changedLimits, LIMIT, type LimitFlags } from './limits.ts'
import { warnOfLoginObstacles } from './login-obstacles.ts'
import { readsTenantFromUser } from './logins.ts'
import { formatNext, type PageFlags, withPaging } from './pages.ts'
import { generateOption, showSecret } from './show-secret.ts'

type UserList = Result<'GET /tenants/{tenant}/users'>
type UserInfo = UserList['users'][number]
type UserChange = Body<'PUT /tenants/{tenant}/users/{name}'>

interface UserFlags extends TenantFlags, LimitFlags {
  stdin?: boolean
  generate?: boolean
  /** False if the `--no-password` flag was given. */
  password?: boolean
  role?: string[]
  clientId?: string
}

const USER = ['<user>', 'login name: NAME or TENANT/NAME'] as const
const STDIN = ['--stdin', 'read the password from the first line of standard input'] as const
const EXACT_NAMES = [EXACT[0], 'accept names that look like a typing error, a comment, a total or a login'] as const
const IGNORE_UNKNOWN = ['--ignore-unknown', 'skip unknown columns and fields instead of refusing the file'] as const
const INACTIVE = 'This node does not use these users for logins: set plugins.auth to builtin and restart it.\n'

/** Adds the commands for the users of `plugins.auth: builtin`. */
export function addUsers(program: Command, finish: (exitCode: number) => void): void {
  const users = withPaging(withTenant(program.command('users'), 'tenant of the users'))
    .description('List or change the users that are stored in the cluster (plugins.auth: builtin).')
    .option('--prefix <text>', 'list only names that begin with this')
    .addHelpText('after', examples('flockmq users', 'flockmq users --tenant acme --prefix sensor-'))
    .action(async (flags) => finish(await listUsers(flags)))
  const add = <Flags>(name: string, example: string, run: (flags: Flags, ...words: string[]) => Promise<number>) => {
    const command = withTenant(users.command(name), 'tenant of the user')
    return command
      .addHelpText('after', examples(example))
      .action(async () => finish(await run(command.optsWithGlobals() as Flags, ...command.processedArgs)))
  }
  const withAccess = (command: Command) => {
    return command
      .option('--role <name>', 'role of the user; may be repeated, in the order of precedence', collect)
      .option('--client-id <id>', "the only client id that the user may connect with, or '' for any")
      .option(...LIMIT)
      .option(...EXACT)
  }
  withAccess(add('add', 'flockmq users add sensor-1 --generate --role sensor --client-id sensor-1', addUser))
    .description('Create a user. Prompts for the password, or generates one.')
    .argument(...USER)
    .option(...STDIN)
    .addOption(new Option('--no-password', 'create a user who logs in with a certificate').conflicts('stdin'))
    .addOption(generateOption('stdin', 'password'))
  add('show', 'flockmq users show acme/alice', showUser)
    .description('Show a user.')
    .argument(...USER)
  add('passwd', 'flockmq users passwd alice', changePassword)
    .description("Change a user's password. Connected clients stay connected.")
    .argument(...USER)
    .option(...STDIN)
    .addOption(generateOption('stdin'))
  withAccess(add('set', 'flockmq users set alice --role sensor --role dashboard', setUser))
    .description("Replace a user's roles or client id, or change its limits.")
    .argument(...USER)
  add('disable', 'flockmq users disable alice', (flags: UserFlags, login) =>
    changeUser(flags, login, { disabled: true }),
  )
    .description('Disconnect a user and refuse its logins.')
    .argument(...USER)
  add('enable', 'flockmq users enable alice', (flags: UserFlags, login) =>
    changeUser(flags, login, { disabled: false }),
  )
    .description('Let a disabled user log in again.')
    .argument(...USER)
  add('delete', 'flockmq users delete alice', deleteUser)
    .description('Delete a user and disconnect its clients.')
    .argument(...USER)
  add('test', 'flockmq users test alice publish sensors/alice/temp', testUser)
    .description('Test whether a user may publish or subscribe, and show why. Exits with 1 if it may not.')
    .argument(...USER)
    .addArgument(new Argument('<action>').choices(['publish', 'subscribe']))
    .argument('<topic>', 'topic name, or topic filter for subscribe')
    .option('--client-id <id>', "value of %c (default: the user's client id, or else its name)")
  const format = (fallback: string) => new Option('--format <format>', `file format (default: ${fallback})`)
  add('import', 'flockmq users import users.csv --tenant acme --dry-run', async (flags: never, file) => {
    return await (await import('./import.ts')).importUsers(file, flags)
  })
    .description('Import users from CSV, JSON Lines or a mosquitto password file. The whole file is validated first.')
    .argument('<file>', 'file to read, or - for standard input')
    .option(
      '--generate <file>',
      'generate a secret for each new user without a password, and write them to this new CSV file',
    )
    .addOption(format('detected from the content').choices(USER_FORMATS))
    .addOption(
      new Option(
        '--on-conflict <policy>',
        'leave an existing user unchanged, set the fields that the file has, or also give it a new secret',
      )
        .choices(CONFLICT_POLICIES)
        .default('skip'),
    )
    .addOption(
      new Option('--salt-position <position>', "EMQX's salt_position, if its algorithm is sha256 or sha512").choices(
        SALT_POSITIONS,
      ),
    )
    .addOption(
      new Option('--pbkdf2 <parameters>', `if the algorithm is pbkdf2: ${PBKDF2_FORM}`).conflicts('saltPosition'),
    )
    .option(...EXACT_NAMES)
    .option(...IGNORE_UNKNOWN)
    .option('--dry-run', 'validate and count, but change nothing')
  add('export', 'flockmq users export users.csv --tenant acme', async (flags: never, file) => {
    return await (await import('./export.ts')).exportUsers(file, flags)
  })
    .description("Export a tenant's users with their password hashes.")
    .argument('<file>', 'file to write, or - for standard output')
    .addOption(format('jsonl for a .jsonl file, otherwise csv').choices(USER_FORMATS))
  addGenerate(users, finish)
}

function addGenerate(users: Command, finish: (exitCode: number) => void): void {
  users
    .command('generate')
    .description(
      'Generate secrets with their hashes, for users in PostgreSQL or a file. Needs no node, and creates no user.',
    )
    .argument('[file]', 'file of users, as for import (default: print one secret)')
    .option('--out <file>', 'new CSV file for their secrets')
    .option(...EXACT_NAMES)
    .option(...IGNORE_UNKNOWN)
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq users generate', 'flockmq users generate devices.csv --out secrets.csv'))
    .action(async (file, _flags, command: Command) => {
      finish(await (await import('./generate.ts')).generateSecrets(file, command.optsWithGlobals()))
    })
}

async function listUsers(flags: TenantFlags & PageFlags): Promise<number> {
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

async function addUser(flags: UserFlags, login: string): Promise<number> {
  const { tenant, name } = await nameOf(login, flags)
  const limits = await changedLimits(flags)
  const secret = flags.generate ? generateSecret() : null
  const password = await passwordOf(flags, secret)
  const target = targetOf(flags)
  const user = await apiRequestTo(target, 'POST /tenants/{tenant}/users', {
    to: 'create the user',
    params: { tenant },
    body: { name, ...password, ...accessOf(flags), ...limits },
  }).catch((error: Error) => failWithAdvice(error, secret))
  if (user.roles.length === 0) await warnOfFullAccess(target, tenant)
  if (!flags.json && user.warnings) process.stderr.write(formatWarnings(user.warnings))
  if (secret === null) return show(flags, user, () => `created ${tenant}/${name}\n${user.active ? '' : INACTIVE}`)
  return await showLogin(flags, user, secret, 'created')
}

async function changePassword(flags: UserFlags, login: string): Promise<number> {
  const secret = flags.generate ? generateSecret() : null
  const body = await passwordOf(flags, secret)
  if (secret === null) return await changeUser(flags, login, body)
  const user = await putUser(flags, login, body).catch((error: Error) => failWithAdvice(error, secret))
  return await showLogin(flags, user, secret, 'changed')
}

/** Prints the secret before the checks, so that it is not lost if they hang and the command is interrupted. */
async function showLogin(
  flags: UserFlags,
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

async function setUser(flags: UserFlags, login: string): Promise<number> {
  const change = { ...accessOf(flags), ...(await changedLimits(flags, () => readUser(flags, login))) }
  if (Object.keys(change).length === 0) throw new CommandError(EXIT.usage, 'Give --role, --client-id or --limits')
  return await changeUser(flags, login, change)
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

async function testUser(flags: UserFlags, login: string, action: string, topic: string): Promise<number> {
  const result = await apiRequest(flags, 'GET /tenants/{tenant}/users/{name}/access', {
    to: 'test access',
    params: await nameOf(login, flags),
    query: { action: action as 'publish' | 'subscribe', topic, clientId: flags.clientId },
  })
  show(flags, result, ({ allowed, reason, matches, notes = [] }) => {
    const rows = matches.map(({ role, rule, effect, pattern }) => [role, String(rule), effect, markStray(pattern)])
    const table = rows.length > 1 ? formatTable([['ROLE', 'RULE', 'EFFECT', 'PATTERN'], ...rows]) : ''
    return `${allowed ? 'allowed' : 'denied'}: ${reason}\n${table}${notes.map((note) => formatLine(`note: ${note}`)).join('')}`
  })
  return result.allowed ? EXIT.ok : EXIT.failed
}

/** Returns the fields that set a user's password. Of a generated secret, only the hash is sent. */
async function passwordOf({ stdin = false, password }: UserFlags, secret: GeneratedSecret | null): Promise<UserChange> {
  if (secret !== null) return { passwordHash: secret.passwordHash }
  if (password === false) return {}
  if (stdin || process.stdin.isTTY) return { password: await readNewPassword(stdin) }
  throw new CommandError(EXIT.usage, 'Cannot prompt for a password without a terminal: use --stdin or --generate')
}

function accessOf({ role, clientId }: UserFlags): UserChange {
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
