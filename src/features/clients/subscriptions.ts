import { BrokerError, type ErrorCode } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { InboxClient, InboxHead } from '../../inbox/index.ts'
import { reasonName } from '../../mqtt/codec/index.ts'
import type { AdminSubscription, ClientResult, ClusterSubscriptions, MqttServiceClient } from '../../mqtt/index.ts'
import type { ListSubscriptionsResponse, Subscription } from '../../rpc/generated/mqtt.ts'
import { NoResponse, untilKnown } from '../../rpc/no-response.ts'
import { keyOf, sessionNotFound } from './sessions.ts'

export type SubscriptionInfo = Subscription

export type SubscriptionList = ListSubscriptionsResponse

export interface SubscriptionsOptions {
  mqtt: MqttServiceClient
  inbox: Pick<InboxClient, 'head' | 'subscriptions' | 'subscribe' | 'unsubscribe'>
  clock: Clock
  /** Returns why a subscription would be refused, where the reason code from the session's node would not show it. */
  problemOf?(tenant: TenantId, subscription: AdminSubscription): string | null
}

/** Maps SUBACK reason codes to error codes. All others become INVALID_ARGUMENT. */
const CODES: Readonly<Record<number, ErrorCode>> = {
  128: 'UNAVAILABLE',
  131: 'UNAVAILABLE',
  135: 'NOT_AUTHORIZED',
  136: 'UNAVAILABLE',
  137: 'UNAVAILABLE',
  139: 'CLOSED',
  142: 'CONFLICT',
  151: 'QUOTA_EXCEEDED',
}

/**
 * Manages a client's subscriptions for an operator: through its connection if it is online, otherwise in its persistent
 * session.
 */
export class SessionSubscriptions implements ClusterSubscriptions {
  readonly #options: SubscriptionsOptions

  constructor(options: SubscriptionsOptions) {
    this.#options = options
  }

  async list(tenant: TenantId, client: string, page: { after: string; limit: number }): Promise<SubscriptionList> {
    const { mqtt, inbox } = this.#options
    return await this.#onlineOrOffline<SubscriptionList>(
      tenant,
      client,
      (findMs) => mqtt.subscriptions(tenant, client, page, findMs),
      async (head) => {
        const { subscriptions, next } = await inbox.subscriptions(head, page)
        return { subscriptions: subscriptions.map(({ filter, options }) => ({ filter, ...options })), next }
      },
    )
  }

  /** Subscribes as if the client had sent a SUBSCRIBE. Resolves with the granted subscription. */
  async add(tenant: TenantId, client: string, subscription: AdminSubscription): Promise<SubscriptionInfo> {
    const { mqtt, inbox } = this.#options
    const failure = `Cannot subscribe client "${client}" to "${subscription.filter}"`
    const problem = this.#options.problemOf?.(tenant, subscription)
    if (problem) throw new BrokerError('INVALID_ARGUMENT', `${failure}. ${problem}`)
    const reasonCode = await this.#onlineOrOffline(
      tenant,
      client,
      (findMs) => mqtt.subscribe(tenant, client, subscription, findMs),
      (head) => inbox.subscribe(head, subscription),
    )
    if (reasonCode >= 0x80) {
      const message = `${failure}: ${reasonName(reasonCode)}`
      throw new BrokerError(CODES[reasonCode] ?? 'INVALID_ARGUMENT', message)
    }
    const { filter, noLocal, retainAsPublished, subscriptionId } = subscription
    return { filter, qos: reasonCode, noLocal, retainAsPublished, subscriptionId }
  }

  async remove(tenant: TenantId, client: string, filter: string): Promise<{ filter: string }> {
    const { mqtt, inbox } = this.#options
    const existed = await this.#onlineOrOffline(
      tenant,
      client,
      (findMs) => mqtt.unsubscribe(tenant, client, filter, findMs),
      (head) => inbox.unsubscribe(head, filter),
    )
    if (existed) return { filter }
    throw new BrokerError('NOT_FOUND', `Client "${client}" has not subscribed to "${filter}"`)
  }

  /**
   * Runs an operation for one client, whether it is connected or offline.
   * @param online tries the operation on the node that the client is connected to. Its `result` is null if none of the
   * responding nodes has that connection.
   * @param offline runs the operation on the client's persistent session instead
   */
  #onlineOrOffline<Result>(
    tenant: TenantId,
    client: string,
    online: (findMs: number) => Promise<ClientResult<Result>>,
    offline: (head: InboxHead) => Promise<Result>,
  ): Promise<Result> {
    const { inbox, clock } = this.#options
    return untilKnown<Result>(clock, `reach client "${client}"`, async (findMs) => {
      const { result, silent } = await online(findMs)
      if (result !== null) return result
      const head = await inbox.head(keyOf(tenant, client))
      if (head === null && silent.length === 0) throw sessionNotFound(client)
      try {
        if (head?.connection === null) return await offline(head)
      } catch (error) {
        // The client appeared to be offline, so we tried to change its subscriptions in its stored session. CONFLICT
        // means that it has reconnected meanwhile. Retry then, on the node that it is now connected to.
        if (!(error instanceof BrokerError && error.code === 'CONFLICT')) throw error
      }
      // While a client connects or disconnects, its stored session is online although no node has its connection.
      return new NoResponse(silent.length > 0 ? silent : [{ node: 'its node' }])
    })
  }
}
