import { apiRequest } from '../../../cli/api-client.ts'
import type { TenantFlags } from '../../../cli/common-options.ts'
import { EXIT } from '../../../cli/exit.ts'
import { show, type WatchFlags, watch } from '../../../cli/output.ts'
import { formatLine } from '../../../cli/table.ts'
import type { QoS } from '../../../model/message.ts'
import { formatSubscriptions, type SubscriptionList } from './tables.ts'

const PAGE = 1_000

/** Prints the subscriptions of a client. */
export async function listSubscriptions(client: string, flags: TenantFlags & WatchFlags): Promise<number> {
  await watch(flags, { query: () => fetchSubscriptions(client, flags), format: formatSubscriptions })
  return EXIT.ok
}

/** Fetches all pages of a client's subscriptions. */
export async function fetchSubscriptions(client: string, flags: TenantFlags): Promise<Omit<SubscriptionList, 'next'>> {
  const subscriptions: SubscriptionList['subscriptions'] = []
  for (let after: string | null = ''; after !== null; ) {
    const page: SubscriptionList = await apiRequest(flags, 'GET /tenants/{tenant}/sessions/{client}/subscriptions', {
      to: 'list subscriptions',
      params: { tenant: flags.tenant, client },
      query: { after, limit: PAGE },
    })
    subscriptions.push(...page.subscriptions)
    after = page.next
  }
  return { subscriptions }
}

export async function addSubscription(
  client: string,
  filter: string,
  flags: TenantFlags & { qos: QoS; retained: boolean },
): Promise<number> {
  const granted = await apiRequest(flags, 'POST /tenants/{tenant}/sessions/{client}/subscriptions', {
    to: 'subscribe a client',
    params: { tenant: flags.tenant, client },
    body: { filter, qos: flags.qos, retainHandling: flags.retained ? 0 : 2 },
  })
  return show(flags, granted, ({ qos }) => formatLine(`${client} is subscribed to ${filter} with QoS ${qos}`))
}

export async function removeSubscription(client: string, filter: string, flags: TenantFlags): Promise<number> {
  const removed = await apiRequest(flags, 'DELETE /tenants/{tenant}/sessions/{client}/subscriptions', {
    to: 'unsubscribe a client',
    params: { tenant: flags.tenant, client },
    query: { filter },
  })
  return show(flags, removed, () => formatLine(`${client} is unsubscribed from ${filter}`))
}
