import type { Command } from 'commander'
import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../cli/api-client.ts'
import { examples, withNode } from '../../../cli/common-options.ts'
import { show, type WatchFlags } from '../../../cli/output.ts'
import { formatLine } from '../../../cli/table.ts'

type State = Result<'GET /tenants/{tenant}/state'>
type Flags = WatchFlags & { reason?: string }

/** Adds the subcommands `state`, `suspend` and `resume` to the `tenants` command. */
export function addTenantStates(tenants: Command, finish: (exitCode: number) => void): void {
  const add = (name: string, request: (flags: Flags, params: { tenant: string }) => Promise<State>): Command =>
    withNode(tenants.command(name))
      .argument('<tenant>', 'tenant name')
      .option('--json', 'print JSON')
      .action(async (tenant: string, _flags, own: Command) => {
        const flags = own.optsWithGlobals<Flags>()
        finish(show(flags, await request(flags, { tenant }), formatState))
      })
  add('state', (flags, params) => apiRequest(flags, 'GET /tenants/{tenant}/state', { to: 'show a tenant', params }))
    .description('Show whether a tenant is suspended, since when, and why.')
    .addHelpText('after', examples('flockmq tenants state acme'))
  add('suspend', (flags, params) =>
    apiRequest(flags, 'POST /tenants/{tenant}/suspend', {
      to: 'suspend a tenant',
      params,
      body: { reason: flags.reason },
    }),
  )
    .description("Disconnect a tenant's clients, refuse its tokens and pause its connectors. Its data stays.")
    .option('--reason <text>', 'a note for operators')
    .addHelpText('after', examples("flockmq tenants suspend acme --reason 'unpaid invoice'"))
  add('resume', (flags, params) =>
    apiRequest(flags, 'POST /tenants/{tenant}/resume', { to: 'resume a tenant', params }),
  )
    .description('Resume a suspended tenant.')
    .addHelpText('after', examples('flockmq tenants resume acme'))
}

function formatState({ tenant, state, reason, by, sinceMs }: State): string {
  const origin = sinceMs === null ? '' : ` (since ${new Date(sinceMs).toISOString()}, by ${by})`
  const words = state === 'deleting' ? 'being deleted' : state
  return formatLine(`Tenant ${tenant} is ${words}${origin}${reason === '' ? '.' : `: ${reason}`}`)
}
