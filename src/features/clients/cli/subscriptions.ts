import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, integerFrom, type TenantFlags, withTenant } from '../../../command/common-options.ts'
import { EXIT } from '../../../command/exit.ts'
import { show, type WatchFlags, watch } from '../../../command/output.ts'
import { apiList } from '../../../command/pages.ts'
import { formatLine } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { EXACT } from '../../../command/typed-names.ts'
import type { QoS } from '../../../domain/message.ts'
import { formatSubscriptions, type SubscriptionList } from './tables.ts'

const PAGE = 1_000
const TENANT_HELP = 'tenant of the clients'

export function addSubscriptions(program: Command, finish: Finish) {
  const command = withTenant(topCommand(program, 'subs', 'Clients', 50), TENANT_HELP)
    .description('List, add or remove the subscriptions of a client, online or offline.')
    .argument('<client>', 'client id')
    .addHelpText(
      'after',
      examples(
        'flockmq subs meter-17',
        "flockmq subs add meter-17 'commands/meter-17/#' --qos 1",
        "flockmq subs remove meter-17 'commands/meter-17/#'",
      ),
    )
  command.action(async (client, flags) => finish(await listSubscriptions(client, flags)))
  const addCommand = withTenant(command.command('add'), TENANT_HELP)
    .description('Add a subscription on behalf of a client.')
    .argument('<client>', 'client id')
    .argument('<filter>', 'topic filter')
    .option('-q, --qos <level>', 'maximum QoS of the subscription: 0, 1 or 2', integerFrom(0), 0)
    .option('--no-retained', 'do not deliver existing retained messages')
    .option(...EXACT)
    .addHelpText('after', examples("flockmq subs add meter-17 'commands/#' --qos 1"))
  addCommand.action(async (client, filter, flags) => {
    finish(await addSubscription(client, filter, flags))
  })
  withTenant(command.command('remove'), TENANT_HELP)
    .description('Remove a subscription on behalf of a client.')
    .argument('<client>', 'client id')
    .argument('<filter>', 'topic filter')
    .addHelpText('after', examples("flockmq subs remove meter-17 'commands/#'"))
    .action(async (client, filter, flags) => {
      finish(await removeSubscription(client, filter, flags))
    })
  return { add: addCommand }
}

/** Prints the subscriptions of a client. */
async function listSubscriptions(client: string, flags: TenantFlags & WatchFlags): Promise<number> {
  await watch(flags, { query: () => fetchSubscriptions(client, flags), format: formatSubscriptions })
  return EXIT.ok
}

/** Fetches all pages of a client's subscriptions. */
export async function fetchSubscriptions(client: string, flags: TenantFlags): Promise<Omit<SubscriptionList, 'next'>> {
  const { items } = await apiList(
    flags,
    'GET /tenants/{tenant}/sessions/{client}/subscriptions',
    { to: 'list subscriptions', params: { tenant: flags.tenant, client }, query: { after: '', limit: PAGE } },
    { items: 'subscriptions' },
  )
  return { subscriptions: items }
}

async function addSubscription(
  client: string,
  filter: string,
  flags: FlagsOf<typeof addSubscriptions, 'add'>,
): Promise<number> {
  const granted = await apiRequest(flags, 'POST /tenants/{tenant}/sessions/{client}/subscriptions', {
    to: 'subscribe a client',
    params: { tenant: flags.tenant, client },
    body: { filter, qos: flags.qos as QoS, retainHandling: flags.retained ? 0 : 2 },
  })
  return show(flags, granted, ({ qos }) => formatLine(`${client} is subscribed to ${filter} with QoS ${qos}`))
}

async function removeSubscription(client: string, filter: string, flags: TenantFlags): Promise<number> {
  const removed = await apiRequest(flags, 'DELETE /tenants/{tenant}/sessions/{client}/subscriptions', {
    to: 'unsubscribe a client',
    params: { tenant: flags.tenant, client },
    query: { filter },
  })
  return show(flags, removed, () => formatLine(`${client} is unsubscribed from ${filter}`))
}
