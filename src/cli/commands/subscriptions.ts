import type { SubscriptionInfo, SubscriptionList } from '../../admin/sessions/subscriptions.ts'
import { apiRequest } from '../api-client.ts'
import { clientPath, type TenantFlags } from '../common-options.ts'
import { EXIT } from '../exit.ts'
import { show, type WatchFlags, watch } from '../output.ts'
import { formatSubscriptions } from '../session-tables.ts'
import { formatLine } from '../table.ts'

const PAGE = '1000'

/** Prints the subscriptions of a client. */
export async function listSubscriptions(client: string, flags: TenantFlags & WatchFlags): Promise<number> {
  await watch(flags, { query: () => fetchSubscriptions(client, flags), format: formatSubscriptions })
  return EXIT.ok
}

/** Fetches all pages of a client's subscriptions. */
export async function fetchSubscriptions(
  client: string,
  flags: TenantFlags,
): Promise<{ subscriptions: SubscriptionInfo[] }> {
  const subscriptions: SubscriptionInfo[] = []
  for (let after: string | null = ''; after !== null; ) {
    const query = new URLSearchParams({ after, limit: PAGE })
    const path = `${clientPath(client, flags)}/subscriptions?${query}`
    const page: SubscriptionList = await apiRequest(flags, { to: 'list subscriptions', path })
    subscriptions.push(...page.subscriptions)
    after = page.next
  }
  return { subscriptions }
}

export async function addSubscription(
  client: string,
  filter: string,
  flags: TenantFlags & { qos: number; retained: boolean },
): Promise<number> {
  const body = { filter, qos: flags.qos, retainHandling: flags.retained ? 0 : 2 }
  const path = `${clientPath(client, flags)}/subscriptions`
  const granted = await apiRequest<SubscriptionInfo>(flags, { to: 'subscribe a client', path, method: 'POST', body })
  return show(flags, granted, ({ qos }) => formatLine(`${client} is subscribed to ${filter} with QoS ${qos}`))
}

export async function removeSubscription(client: string, filter: string, flags: TenantFlags): Promise<number> {
  const path = `${clientPath(client, flags)}/subscriptions?${new URLSearchParams({ filter })}`
  const removed = await apiRequest(flags, { to: 'unsubscribe a client', path, method: 'DELETE' })
  return show(flags, removed, () => formatLine(`${client} is unsubscribed from ${filter}`))
}
