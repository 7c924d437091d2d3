import type { AdminSubscription, StoredSession, StoredSubscriptions } from '../../mqtt/index.ts'
import type { AdminRpc } from '../../rpc/admin-rpc.ts'
import type { ClusterBroadcast } from '../../rpc/broadcast.ts'

const SUBSCRIBE_REQUEST = 'stored-subscribe'
/** Timeout of a forwarded subscribe, which has to wait for range writes. */
const TIMEOUT_MS = 12_000

/** Changes the subscriptions of offline sessions. */
export type OfflineSubscriptions = Pick<StoredSubscriptions, 'subscribe' | 'unsubscribe'>

/**
 * Wraps `local` so that a node without the `mqtt` role forwards admin requests to subscribe an offline session to a
 * node with that role, if one is alive. Only those nodes receive cluster-wide usage reports and can enforce tenant
 * quotas.
 * @param withClients broadcasts to the nodes with the `mqtt` role
 */
export function offlineSubscriptions(
  local: OfflineSubscriptions,
  control: AdminRpc,
  withClients: ClusterBroadcast,
): OfflineSubscriptions {
  control.handle(SUBSCRIBE_REQUEST, async ({ head, wish: subscription }) => {
    return { reasonCode: await local.subscribe(head as StoredSession, subscription as AdminSubscription) }
  })
  return {
    unsubscribe: (head, filter) => local.unsubscribe(head, filter),
    subscribe: async (head, subscription) => {
      const nodes = withClients.alive()
      if (nodes.length === 0 || nodes.includes(withClients.self)) return await local.subscribe(head, subscription)
      const { tenant, inbox, incarnation } = head
      const response = await control.request(
        nodes[0]!,
        { ask: SUBSCRIBE_REQUEST, head: { tenant, inbox, incarnation }, wish: subscription },
        TIMEOUT_MS,
      )
      return (response as { reasonCode: number }).reasonCode
    },
  }
}
