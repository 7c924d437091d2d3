import type { StoredSession, StoredSubscriptions, SubscribeWish } from '../../mqtt/index.ts'
import type { Control } from '../../rpc/admin-rpc.ts'
import type { Everywhere } from '../../rpc/broadcast.ts'

const SUBSCRIBE_REQUEST = 'stored-subscribe'
/** Timeout of a forwarded subscribe, which has to wait for range writes. */
const TIMEOUT_MS = 12_000

/** Changes the subscriptions of offline sessions. */
export type AwaySubscriptions = Pick<StoredSubscriptions, 'subscribe' | 'unsubscribe'>

/**
 * Forwards subscribes for offline sessions to a node with the `mqtt` role, unless this node has it or no such node is
 * alive. Only those nodes receive cluster-wide usage reports and can enforce tenant quotas.
 * @param withClients broadcasts to the nodes with the `mqtt` role
 */
export function awaySubscriptions(
  local: AwaySubscriptions,
  control: Control,
  withClients: Everywhere,
): AwaySubscriptions {
  control.handle(SUBSCRIBE_REQUEST, async ({ head, wish }) => {
    return { reasonCode: await local.subscribe(head as StoredSession, wish as SubscribeWish) }
  })
  return {
    unsubscribe: (head, filter) => local.unsubscribe(head, filter),
    subscribe: async (head, wish) => {
      const nodes = withClients.alive()
      if (nodes.length === 0 || nodes.includes(withClients.self)) return await local.subscribe(head, wish)
      const { tenant, inbox, incarnation } = head
      const response = await control.ask(
        nodes[0]!,
        { ask: SUBSCRIBE_REQUEST, head: { tenant, inbox, incarnation }, wish },
        TIMEOUT_MS,
      )
      return (response as { reasonCode: number }).reasonCode
    },
  }
}
