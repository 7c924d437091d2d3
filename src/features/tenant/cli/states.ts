import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { AnyCommand, Finish } from '../../../command/commander.ts'
import { examples, withNode } from '../../../command/common-options.ts'
import { show } from '../../../command/output.ts'
import { formatLine } from '../../../command/table.ts'

type State = Result<'GET /tenants/{tenant}/state'>

/** Adds the subcommands `state`, `suspend` and `resume` to the `tenants` command. */
export function addTenantStates(tenants: AnyCommand, finish: Finish): void {
  const add = (name: string, description: string, example: string) =>
    withNode(tenants.command(name))
      .description(description)
      .argument('<tenant>', 'tenant name')
      .option('--json', 'print JSON')
      .addHelpText('after', examples(`flockmq tenants ${name} ${example}`))
  add('state', 'Show whether a tenant is suspended, since when, and why.', 'acme').action(async (tenant, flags) => {
    const request = { to: 'show a tenant', params: { tenant } }
    finish(show(flags, await apiRequest(flags, 'GET /tenants/{tenant}/state', request), formatState))
  })
  add(
    'suspend',
    "Disconnect a tenant's clients, refuse its tokens and pause its connectors. Its data stays.",
    "acme --reason 'unpaid invoice'",
  )
    .option('--reason <text>', 'a note for operators')
    .action(async (tenant, flags) => {
      const request = { to: 'suspend a tenant', params: { tenant }, body: { reason: flags.reason } }
      finish(show(flags, await apiRequest(flags, 'POST /tenants/{tenant}/suspend', request), formatState))
    })
  add('resume', 'Resume a suspended tenant.', 'acme').action(async (tenant, flags) => {
    const request = { to: 'resume a tenant', params: { tenant } }
    finish(show(flags, await apiRequest(flags, 'POST /tenants/{tenant}/resume', request), formatState))
  })
}

function formatState({ tenant, state, reason, by, sinceMs }: State): string {
  const origin = sinceMs === null ? '' : ` (since ${new Date(sinceMs).toISOString()}, by ${by})`
  const words = state === 'deleting' ? 'being deleted' : state
  return formatLine(`Tenant ${tenant} is ${words}${origin}${reason === '' ? '.' : `: ${reason}`}`)
}
