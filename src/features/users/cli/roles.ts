import type { Result } from '../../../api-client/client.ts'
import type { RoleRule } from '../../../auth/builtin/records.ts'
import { parseRuleLine } from '../../../auth/builtin/rule-lines.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, type TenantFlags, withTenant, withTenantTitle } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { EXACT, type ExactFlags, formatWarnings, refuseUnlessExact } from '../../../command/typed-names.ts'
import { findRefusedInPattern, markStray } from '../../../domain/stray-characters.ts'
import { formatLimitPairs } from '../../../tenant/user-limits.ts'
import { roleWarnings } from '../../typing-warnings.ts'
import { formatNext, LIMIT, withPaging, writeWithLimits } from './options.ts'

type RoleList = Result<'GET /tenants/{tenant}/roles'>
type RoleInfo = RoleList['roles'][number]

/** Adds the `flockmq roles` commands, which manage the roles of the built-in auth plugin. */
export function addRoles(program: Command, finish: Finish) {
  const roles = withPaging(withTenant(topCommand(program, 'roles', 'Tenants and users', 80), 'tenant of the roles'))
    .description('List or change the user roles, which say what users may publish and subscribe to.')
    .addHelpText('after', examples('flockmq roles', 'flockmq roles --tenant acme --json'))
  roles.action(async (flags) => finish(await listRoles(flags)))
  const add = (name: string) => withTenant(roles.command(name), 'tenant of the role').argument('<role>', 'role name')
  add('show')
    .description('Show a role.')
    .addHelpText('after', examples('flockmq roles show default'))
    .action(async (name, flags) => finish(await showRole(name, flags)))
  const set = add('set')
    .description(
      'Create a role, replace its ACL entries or change its limits. The first matching entry wins, and the rest is denied.',
    )
    .argument(
      '[entries...]',
      "each ACL entry as 'allow|deny publish|subscribe|both FILTER'; %u is the user, %c the client id",
    )
    .option(...LIMIT)
    .option(...EXACT)
    .addHelpText(
      'after',
      examples(
        "flockmq roles set sensor 'allow publish sensors/%u/#' 'allow subscribe commands/%c'",
        "flockmq roles set default 'deny both secret/#' 'allow both #'",
        'flockmq roles set device --limits queueMessagesMax=1000,queueBytesMax=1MiB',
        'flockmq roles set backend --limits networks=10.0.0.0/8,fd00::/8',
      ),
    )
  set.action(async (name, rules, flags) => finish(await setRole(name, rules, flags)))
  add('delete')
    .description('Delete a role that no user has. The default role then allows nothing.')
    .option('--yes', 'also delete it if users have it; they lose its ACL entries, including those that deny')
    .addHelpText('after', examples('flockmq roles delete sensor'))
    .action(async (name, flags) => finish(await deleteRole(name, flags)))
  return { list: roles, set }
}

async function listRoles(flags: FlagsOf<typeof addRoles, 'list'>): Promise<number> {
  const { tenant, after, limit } = flags
  const list = await apiRequest(flags, 'GET /tenants/{tenant}/roles', {
    to: 'list roles',
    params: { tenant },
    query: { after, limit },
  })
  const format = withTenantTitle(flags, ({ roles, next }: RoleList) => formatRoles(roles) + formatNext(next))
  return show(flags, list, format)
}

async function showRole(name: string, flags: TenantFlags): Promise<number> {
  const role = await apiRequest(flags, 'GET /tenants/{tenant}/roles/{name}', {
    to: 'show the role',
    params: { tenant: flags.tenant, name },
  })
  return show(flags, role, () => formatRoles([role]))
}

async function setRole(name: string, texts: string[], flags: FlagsOf<typeof addRoles, 'set'>): Promise<number> {
  if (texts.length === 0 && flags.limits === undefined)
    throw new CommandError(EXIT.usage, 'Give ACL entries or --limits')
  const rules = texts.map((rule) => parseRule(rule, flags))
  refuseUnlessExact(flags, roleWarnings({ name, rules }, findRefusedInPattern))
  const read = async () => {
    const { roles } = await apiRequest(flags, 'GET /tenants/{tenant}/roles', {
      to: 'set the role',
      params: { tenant: flags.tenant },
      query: { prefix: name, limit: 1 },
    })
    return roles.find((each) => each.name === name)
  }
  const role = await writeWithLimits(flags.limits, read, (limits) =>
    apiRequest(flags, 'PUT /tenants/{tenant}/roles/{name}', {
      to: 'set the role',
      params: { tenant: flags.tenant, name },
      body: { ...(rules.length > 0 && { rules }), ...limits },
    }),
  )
  return show(flags, role, () => formatRoles([role]))
}

async function deleteRole(name: string, flags: TenantFlags & { yes?: boolean }): Promise<number> {
  const deleted = await apiRequest(flags, 'DELETE /tenants/{tenant}/roles/{name}', {
    to: 'delete the role',
    params: { tenant: flags.tenant, name },
    query: { force: flags.yes },
  })
  return show(flags, deleted, () => `deleted ${name}\n`)
}

function parseRule(text: string, { exact }: ExactFlags): RoleRule {
  const rule = parseRuleLine(text, exact)
  if (typeof rule === 'string') throw new CommandError(EXIT.usage, `${rule}, with the quotes`)
  return rule
}

function formatRoles(roles: readonly RoleInfo[]): string {
  const rows = roles.flatMap(({ name, rules }) => {
    if (rules.length === 0) return [[markStray(name), '-', '-', '-']]
    return rules.flatMap(({ effect, action, topics }) =>
      topics.map((topic) => [markStray(name), effect, action, markStray(topic)]),
    )
  })
  const limited = roles.flatMap(({ name, limits }) =>
    limits ? [[markStray(name), formatLimitPairs(limits).join(' ')]] : [],
  )
  const limitsTable = limited.length === 0 ? '' : `\n${formatTable([['ROLE', 'LIMITS'], ...limited])}`
  const warnings = roles.flatMap((role) =>
    (role.warnings ?? roleWarnings(role)).map((warning) => `${markStray(role.name)}: ${warning}`),
  )
  return formatTable([['ROLE', 'EFFECT', 'ACTION', 'TOPIC'], ...rows]) + limitsTable + formatWarnings(warnings)
}
