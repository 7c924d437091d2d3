import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish } from '../../../command/commander.ts'
import { type TenantFlags, withTenantChoice, withTenantTitle } from '../../../command/common-options.ts'
import { CHANGE_MS_MAX } from '../../../command/definitions.ts'
import { EXIT } from '../../../command/exit.ts'
import { show, type WatchFlags, watch } from '../../../command/output.ts'
import { confirmLoss } from '../../../command/prompt.ts'
import { formatLine } from '../../../command/table.ts'
import { addDeadLetters } from '../../dead-letters/cli/dead-letters.ts'
import { declareRules, type Flags } from './declaration.ts'
import { exportRules } from './export.ts'
import { fetchRule, fetchRules, storedRules, warnOfUnreachable } from './stored.ts'
import { formatRule, formatRules } from './tables.ts'

/** Adds the commands for rules. `apply` and `test` are imported lazily, so that other commands start faster. */
export function addRules(program: Command, finish: Finish): void {
  const commands = declareRules(program)
  commands.list.action(async (flags) => finish(await list(flags)))
  commands.show.action(async (name, flags) => finish(await showRule(name, flags)))
  commands.apply.action(async (file, _flags, own) => {
    const { applyRules } = await import('./apply.ts')
    finish(await applyRules(file, withTenantChoice(own)))
  })
  commands.export.action(async (flags) => finish(await exportRules(flags)))
  commands.enable.action(async (name, flags) => finish(await setEnabled(name, true, flags)))
  commands.disable.action(async (name, flags) => finish(await setEnabled(name, false, flags)))
  commands.delete.action(async (name, flags) => finish(await deleteRule(name, flags)))
  commands.test.action(async (_flags, own) => {
    const { testRules } = await import('./test.ts')
    finish(await testRules(withTenantChoice(own)))
  })
  addDeadLetters(commands.list.parent!, finish, {
    path: '/tenants/{tenant}/rules/{name}/dead-letters',
    checkOwner: (flags, params) =>
      apiRequest(flags, 'GET /tenants/{tenant}/rules/{name}', { to: 'list dead letters', params }),
    noun: 'rule',
    what: 'the messages for which a rule has failed',
    help: { tenant: 'tenant of the rule', name: 'rule name' },
    example: 'split',
  })
}

async function list(flags: TenantFlags & WatchFlags): Promise<number> {
  await watch(flags, { query: () => fetchRules(flags), format: withTenantTitle(flags, formatRules) })
  return EXIT.ok
}

async function showRule(name: string, flags: TenantFlags & WatchFlags): Promise<number> {
  await watch(flags, { query: () => fetchRule(name, flags), format: formatRule })
  return EXIT.ok
}

async function setEnabled(name: string, enabled: boolean, flags: TenantFlags): Promise<number> {
  const { tenant } = flags
  const { rule, version } = await fetchRule(name, flags)
  const verb = enabled ? 'enable' : 'disable'
  const saved = await apiRequest(flags, 'PUT /tenants/{tenant}/rules/{name}', {
    to: `${verb} a rule`,
    params: { tenant, name },
    query: { version },
    body: { ...rule, enabled },
    msMax: CHANGE_MS_MAX,
  })
  warnOfUnreachable(saved)
  return show(flags, saved, () => formatLine(`${verb}d rule ${name} of tenant ${tenant}`))
}

async function deleteRule(name: string, flags: Flags<'delete'>): Promise<number> {
  const { tenant } = flags
  // The node refuses to delete any other rule, so there is nothing to confirm.
  if (!flags.yes && storedRules(await fetchRules(flags)).some((rule) => rule.name === name))
    await confirmLoss(`Deleting rule ${name} discards its definition, which \`flockmq rules disable\` would keep`)
  const saved = await apiRequest(flags, 'DELETE /tenants/{tenant}/rules/{name}', {
    to: 'delete a rule',
    params: { tenant, name },
    msMax: CHANGE_MS_MAX,
  })
  warnOfUnreachable(saved)
  return show(flags, saved, () => formatLine(`deleted rule ${name} of tenant ${tenant}`))
}
