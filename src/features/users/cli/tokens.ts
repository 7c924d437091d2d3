import { makeStdoutPrivate } from '../../../base/io/private-files.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { type Command, type Finish, type FlagsOf, Option } from '../../../command/commander.ts'
import { examples, integerFrom, withNode } from '../../../command/common-options.ts'
import { type ShowFlags, show } from '../../../command/output.ts'
import { formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { API_ROLES } from '../../../rpc/access/api-access.ts'
import { formatNext, withPaging } from './options.ts'

type Flags<Verb extends keyof ReturnType<typeof addTokens>> = FlagsOf<typeof addTokens, Verb>

const ALL_TENANTS = '(all)'

/** Adds the commands for the API tokens that are stored in the cluster. */
export function addTokens(program: Command, finish: Finish) {
  const withScope = (command: Command, tenant: string) => {
    return withNode(command).option('--tenant <tenant>', tenant).option('--json', 'print JSON')
  }
  const tokens = withPaging(
    withScope(topCommand(program, 'tokens', 'Tenants and users', 90), "list only this tenant's tokens"),
  )
    .description('List or change the API tokens that are stored in the cluster.')
    .addHelpText('after', examples('flockmq tokens', 'flockmq tokens --tenant acme'))
  tokens.action(async (flags) => finish(await listTokens(flags)))
  const create = withScope(tokens.command('create'), 'restrict the token to this tenant')
    .description('Create an API token and print its secret, which cannot be shown again.')
    .argument('<name>', 'token name')
    .addOption(new Option('--role <role>', 'API role: what the token may do').choices(API_ROLES).makeOptionMandatory())
    .option('--expires <seconds>', 'lifetime, such as 90d (default: unlimited)', integerFrom(1))
    .addHelpText(
      'after',
      examples(
        'flockmq tokens create prometheus --role read > prometheus-token',
        'flockmq tokens create acme-admin --role admin --tenant acme --expires 90d',
      ),
    )
  create.action(async (name, flags) => finish(await createToken(name, flags)))
  const remove = withScope(tokens.command('delete'), 'tenant that the token is restricted to')
    .description("Delete an API token, or end a person's console sessions.")
    .argument('<name>', 'token name, or oidc:NAME as in the audit log')
    .addHelpText('after', examples('flockmq tokens delete acme-admin --tenant acme'))
  remove.action(async (name, flags) => finish(await deleteToken(name, flags)))
  withNode(tokens.command('whoami'))
    .description('Show the name, role and tenant of the token in use.')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq tokens whoami --token-file token'))
    .action(async (flags) => finish(await whoami(flags)))
  return { list: tokens, create, delete: remove }
}

async function listTokens(flags: Flags<'list'>): Promise<number> {
  const { tenant: scope, after, limit } = flags
  const list = await apiRequest(flags, 'GET /tokens', { to: 'list tokens', scope, query: { after, limit } })
  return show(flags, list, ({ tokens, next }) => {
    if (tokens.length === 0) return 'There are no stored tokens. Those in the configuration file are not listed.\n'
    const rows = tokens.map(({ name, role, tenant, createdMs, expiresMs }) => {
      return [name, role, tenant ?? ALL_TENANTS, formatTime(createdMs), expiresMs ? formatTime(expiresMs) : 'never']
    })
    return formatTable([['TOKEN', 'ROLE', 'TENANT', 'CREATED', 'EXPIRES'], ...rows]) + formatNext(next)
  })
}

async function createToken(name: string, flags: Flags<'create'>): Promise<number> {
  makeStdoutPrivate()
  const created = await apiRequest(flags, 'POST /tokens', {
    to: 'create the token',
    scope: flags.tenant,
    body: { name, role: flags.role, expiresSeconds: flags.expires },
  })
  return show(flags, created, ({ token }) => `${token}\n`)
}

async function deleteToken(name: string, flags: Flags<'delete'>): Promise<number> {
  const result = await apiRequest(flags, 'DELETE /tokens/{name}', {
    to: 'delete the token',
    scope: flags.tenant,
    params: { name },
  })
  return show(flags, result, () => `deleted ${name}\n`)
}

async function whoami(flags: ShowFlags): Promise<number> {
  const caller = await apiRequest(flags, 'GET /whoami', { to: 'identify the token' })
  return show(flags, caller, ({ name, role, tenant }) => {
    return formatTable([
      ['TOKEN', 'ROLE', 'TENANT'],
      [name, role, tenant ?? ALL_TENANTS],
    ])
  })
}

function formatTime(timeMs: number): string {
  return new Date(timeMs).toISOString().replace(/\.\d+/, '')
}
