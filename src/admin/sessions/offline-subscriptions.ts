import type { StoredSession, StoredSubscriptions, SubscribeWish } from '../../mqtt/index.ts'
import type { Control } from '../../rpc/admin-rpc.ts'
import type { Everywhere } from '../../rpc/broadcast.ts'

const ASK = 'stored-subscribe'
/** It waits for ranges. */
const ASK_MS_MAX = 12_000

/** Changes the subscriptions of sessions whose clients are away. */
export type AwaySubscriptions = Pick<StoredSubscriptions, 'subscribe' | 'unsubscribe'>

/**
 * Only nodes with clients hear what tenants have elsewhere, and can hold them to their quotas: any other has one of those
 * subscribe, where there is one.
 * @param withClients the nodes that have
 */
export function awaySubscriptions(
  here: AwaySubscriptions,
  control: Control,
  withClients: Everywhere,
): AwaySubscriptions {
  control.handle(ASK, async ({ head, wish }) => {
    return { reasonCode: await here.subscribe(head as StoredSession, wish as SubscribeWish) }
  })
  return {
    unsubscribe: (head, filter) => here.unsubscribe(head, filter),
    subscribe: async (head, wish) => {
      const nodes = withClients.alive()
      if (nodes.length === 0 || nodes.includes(withClients.self)) return await here.subscribe(head, wish)
      const { tenant, inbox, incarnation } = head
      const answer = await control.ask(nodes[0]!, { ask: ASK, head: { tenant, inbox, incarnation }, wish }, ASK_MS_MAX)
      return (answer as { reasonCode: number }).reasonCode
    },
  }
}
