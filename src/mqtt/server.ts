import { BrokerError } from '../base/errors.ts'
import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import type { Message } from '../rpc/generated/message.ts'
import type * as rpc from '../rpc/generated/mqtt.ts'
import type { CallContext } from '../rpc/index.ts'
import { NoResponse, untilKnown } from '../rpc/no-response.ts'
import { invalidField } from '../rpc/services/validate.ts'
import type { ClientResult, MqttServiceClient } from './client.ts'
import { toClient, toSample } from './conversions.ts'
import type { OpenSessions } from './lifecycle/open-sessions.ts'
import { mergePages } from './merge-pages.ts'
import { failedOutcome } from './message-json.ts'
import { firstPage, PAGE_MAX, pageOfFilters } from './paging.ts'
import { BATCH_MAX, SAMPLE_MS } from './service.ts'
import type { AdminSubscription } from './session/subscriptions.ts'
import {
  checkClientId,
  checkFilter,
  checkLimit,
  checkMessage,
  checkPage,
  checkRedirect,
  checkString,
  checkSubscription,
  checkTenant,
} from './validation.ts'

/** Manages the subscriptions of any session in the cluster, online or offline. */
export interface ClusterSubscriptions {
  list(tenant: TenantId, client: string, page: { after: string; limit: number }): Promise<rpc.ListSubscriptionsResponse>
  add(tenant: TenantId, client: string, subscription: AdminSubscription): Promise<rpc.Subscription>
  remove(tenant: TenantId, client: string, filter: string): Promise<unknown>
}

export interface MqttServiceParts {
  /** The clients that are connected to this node. */
  sessions: OpenSessions
  cluster: MqttServiceClient
  subscriptions: ClusterSubscriptions
  /** Publishes on this node, under the tenant's settings and quotas. */
  publisher: {
    publish(tenant: TenantId, message: Message, byTenantToken: boolean): Promise<rpc.PublishResponse>
    publishAll(tenant: TenantId, messages: readonly Message[], byTenantToken: boolean): Promise<rpc.PublishResponse>[]
  }
  clock: Clock
}

/**
 * Implements the gRPC service flockmq.mqtt.v1.Mqtt. A cluster-wide method collects its result by calling the
 * corresponding `Local` method on the nodes.
 */
export class MqttServiceServer implements rpc.MqttRpc {
  readonly #parts: MqttServiceParts

  constructor(parts: MqttServiceParts) {
    this.#parts = parts
  }

  async getClient(request: rpc.GetClientRequest): Promise<rpc.Client> {
    const [tenant, clientId] = clientOf(request)
    const { session, node } = await this.#ofConnected(clientId, (ms) => this.#parts.cluster.find(tenant, clientId, ms))
    return toClient(session, node.name)
  }

  async listClients(request: rpc.ListClientsRequest): Promise<rpc.ListClientsResponse> {
    const query = queryOf(request)
    const { answers, silent } = await this.#parts.cluster.pages(checkTenant(request.tenant), query, null)
    const open = answers.map(({ node, answer }) => ({ node: node.name, page: answer }))
    const { known, next: until } = mergePages({ open, stored: null }, query.limit)
    const merged = known.map((each) => toClient(each.open!, each.node!))
    const { clients, until: next } = pageOfClients(merged, query.limit, until)
    return { clients, next, silent }
  }

  async disconnectClient(request: rpc.DisconnectClientRequest): Promise<rpc.DisconnectClientResponse> {
    const [tenant, clientId] = clientOf(request)
    const redirect = checkRedirect(request.redirect)
    await this.#ofConnected(clientId, (ms) => this.#parts.cluster.disconnect(tenant, clientId, redirect, ms))
    return {}
  }

  async listSubscriptions(request: rpc.ListSubscriptionsRequest): Promise<rpc.ListSubscriptionsResponse> {
    return await this.#parts.subscriptions.list(...clientOf(request), checkPage(request))
  }

  async subscribe(request: rpc.SubscribeRequest): Promise<rpc.Subscription> {
    return await this.#parts.subscriptions.add(...clientOf(request), checkSubscription(request))
  }

  async unsubscribe(request: rpc.UnsubscribeRequest): Promise<rpc.UnsubscribeResponse> {
    await this.#parts.subscriptions.remove(...clientOf(request), checkFilter('filter', request.filter))
    return {}
  }

  async publish(request: rpc.PublishRequest, call: CallContext): Promise<rpc.PublishResponse> {
    const { tenant, message } = request
    return await this.#parts.publisher.publish(
      checkTenant(tenant),
      checkMessage(message),
      isByTenantToken(request, call),
    )
  }

  async publishBatch(request: rpc.PublishBatchRequest, call: CallContext): Promise<rpc.PublishBatchResponse> {
    const { tenant, messages } = request
    const byTenantToken = isByTenantToken(request, call)
    const owner = checkTenant(tenant)
    if (messages.length === 0 || messages.length > BATCH_MAX)
      throw invalidField('messages', `1 to ${BATCH_MAX} messages`)
    const succeeded = ({ reasonCode, reason }: rpc.PublishResponse) => ({ reasonCode, reason, error: null, code: null })
    const published = this.#parts.publisher.publishAll(owner, messages.map(checkMessage), byTenantToken)
    return { outcomes: await Promise.all(published.map((each) => each.then(succeeded, failedOutcome))) }
  }

  async getLocalClient({ tenant, clientId }: rpc.GetClientRequest): Promise<rpc.GetLocalClientResponse> {
    const { sessions } = this.#parts
    const key = [checkTenant(tenant), checkString('client_id', clientId)] as const
    const session = sessions.find(...key)
    return { client: session === null ? null : toClient(session), hasBacklog: sessions.hasBacklog(...key) }
  }

  async listLocalClients(request: rpc.ListClientsRequest): Promise<rpc.ListLocalClientsResponse> {
    const query = queryOf(request)
    const { sessions, until } = await this.#parts.sessions.page(checkTenant(request.tenant), query)
    const clients = sessions.map((session) => toClient(session))
    return pageOfClients(clients, query.limit, until)
  }

  async disconnectLocalClient(request: rpc.DisconnectClientRequest): Promise<rpc.DisconnectLocalClientResponse> {
    return { ended: await this.#parts.sessions.end(...clientOf(request), request.redirect) }
  }

  async listLocalSubscriptions(request: rpc.ListSubscriptionsRequest): Promise<rpc.ListLocalSubscriptionsResponse> {
    const { after, limit } = checkPage(request)
    const subscriptions = this.#parts.sessions.subscriptions(...clientOf(request))
    return { page: subscriptions === null ? null : pageOfFilters(subscriptions, after, limit) }
  }

  async subscribeLocal(request: rpc.SubscribeRequest): Promise<rpc.SubscribeLocalResponse> {
    return { reasonCode: await this.#parts.sessions.subscribe(...clientOf(request), checkSubscription(request)) }
  }

  async unsubscribeLocal(request: rpc.UnsubscribeRequest): Promise<rpc.UnsubscribeLocalResponse> {
    return {
      existed: await this.#parts.sessions.unsubscribe(...clientOf(request), checkFilter('filter', request.filter)),
    }
  }

  async listLocalSubscribers(request: rpc.ListLocalSubscribersRequest): Promise<rpc.ListLocalSubscribersResponse> {
    const [tenant, limit] = [checkTenant(request.tenant), checkLimit(request.limit)]
    if (request.filters.length > PAGE_MAX) throw invalidField('filters', `at most ${PAGE_MAX} filters`)
    if (request.sessions.length > PAGE_MAX) throw invalidField('sessions', `at most ${PAGE_MAX} client ids`)
    const { sessions } = this.#parts
    return {
      subscribers: request.filters.map((filter) => sessions.subscribers(tenant, checkString('filters', filter), limit)),
      ...(request.topic === '' ? { withheld: [], checked: 0 } : sessions.withheld(tenant, request)),
    }
  }

  async listLocalTenants(request: rpc.ListLocalTenantsRequest): Promise<rpc.ListLocalTenantsResponse> {
    return this.#parts.sessions.tenants(checkPage(request))
  }

  async sampleLocalTraffic({ tenant, limit }: rpc.SampleLocalTrafficRequest): Promise<rpc.SampleLocalTrafficResponse> {
    const query = { tenant: tenant === null ? null : checkTenant(tenant), limit: checkLimit(limit), ms: SAMPLE_MS }
    return toSample(await this.#parts.sessions.busiest(query))
  }

  /** Runs an operation on a connected client. Throws NOT_FOUND only if every node reports that it lacks the client. */
  #ofConnected<Result>(
    clientId: string,
    operation: (findMs: number) => Promise<ClientResult<Result | false>>,
  ): Promise<Result> {
    return untilKnown<Result>(this.#parts.clock, `find client "${clientId}"`, async (findMs) => {
      const { result, silent } = await operation(findMs)
      if (result !== null && result !== false) return result
      if (silent.length > 0) return new NoResponse(silent)
      throw new BrokerError('NOT_FOUND', `Client "${clientId}" is not connected`)
    })
  }
}

function clientOf({ tenant, clientId }: rpc.GetClientRequest): [tenant: TenantId, clientId: string] {
  return [checkTenant(tenant), checkClientId(clientId)]
}

function queryOf(request: rpc.ListClientsRequest): { after: string; prefix: string; limit: number } {
  return { ...checkPage(request), prefix: checkString('prefix', request.prefix) }
}

/**
 * Returns the first page of a list of clients, with the client id after which the next page starts.
 * @param until returned in place of that client id if the whole list fits into the page
 */
function pageOfClients(all: readonly rpc.Client[], limit: number, until: string | null): rpc.ListLocalClientsResponse {
  const clients = firstPage(all, limit, ({ clientId, user }) => clientId + user)
  return { clients, until: clients.length < all.length ? clients.at(-1)!.clientId : until }
}

/** Only a node may report whose request it forwards. For any other caller, its own token decides. */
function isByTenantToken(request: { byTenantToken: boolean }, { caller }: CallContext): boolean {
  return caller === null ? request.byTenantToken : caller.tenant !== null
}
