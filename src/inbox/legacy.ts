/**
 * Lets this node work with older releases, which change the subscriptions of offline sessions by JSON requests instead
 * of gRPC. It both sends and serves such requests.
 */

import type { InboxRpc } from '../rpc/generated/inbox.ts'
import type { CallContext, LegacyAdapter } from '../rpc/index.ts'
import type { LegacyControl } from '../rpc/legacy-control.ts'
import type { InboxHead } from './contract.ts'
import type { SubscriptionEditor } from './server.ts'

const SUBSCRIBE_REQUEST = 'stored-subscribe'

/**
 * Translates gRPC calls that change a session's subscriptions into the JSON requests that older releases understand.
 * @param reader used to look up the session's incarnation number, which tells it from earlier sessions with the same
 * client id. The JSON requests must include that number.
 */
export function legacyInbox(
  control: LegacyControl,
  reader: () => Pick<InboxRpc, 'getSession'>,
): LegacyAdapter<InboxRpc> {
  return (node) => ({
    subscribe: async ({ tenant, clientId, subscription }, call: CallContext) => {
      const { incarnation } = await reader().getSession({ tenant, clientId }, call)
      const head = { tenant, inbox: clientId, incarnation }
      const request = { ask: SUBSCRIBE_REQUEST, head, wish: { ...subscription, retainHandling: 0 } }
      const { reasonCode } = (await control.request(node, request, call.deadlineMs)) as { reasonCode: number }
      return { reasonCode }
    },
  })
}

export function serveLegacyInbox(control: LegacyControl, editor: SubscriptionEditor): void {
  control.handle(SUBSCRIBE_REQUEST, async ({ head, wish }) => {
    const subscription = wish as Parameters<SubscriptionEditor['subscribe']>[1]
    return { reasonCode: await editor.subscribe(head as InboxHead, subscription) }
  })
}
