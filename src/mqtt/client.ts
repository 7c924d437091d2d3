import { BrokerError } from '../base/errors.ts'
import type { Member } from '../cluster/member-list.ts'
import type { NodeId, TenantId } from '../domain/ids.ts'
import type {
  ListLocalSubscribersRequest,
  ListLocalSubscribersResponse,
  ListLocalTenantsResponse,
  ListSubscriptionsResponse,
  MqttRpc,
  PublishResponse,
} from '../rpc/generated/mqtt.ts'
import type { BroadcastResult, ServiceClient, ServiceHost, Stub, UnreachableNode } from '../rpc/index.ts'
import { fromClient, fromSample, toSubscribeRequest } from './conversions.ts'
import type { OpenPage, OpenSession, RedirectTarget } from './lifecycle/open-sessions.ts'
import { type BatchPublishResult, fromMessageJson, type MessageInput, publishJsonBatch } from './message-json.ts'
import type { Busy } from './metrics/top-clients.ts'
import { CLIENT_NODE_DEADLINE_MS, MQTT_SERVICE, SAMPLE_MS } from './service.ts'
import type { AdminSubscription } from './session/subscriptions.ts'

/**
 * The result of an operation on a connected client. `result` is null if no node that responded has the client,
 * which proves its absence only if `silent` is empty.
 */
export interface ClientResult<Result> {
  result: Result | null
  silent: UnreachableNode[]
}

interface Page {
  after: string
  limit: number
}

interface NodeSubscribers extends Omit<ListLocalSubscribersResponse, 'subscribers'> {
  subscribers: ListLocalSubscribersResponse['subscribers'] | null
  silent: UnreachableNode[]
}

/**
 * The client of the gRPC service `Mqtt`, usable on every node whatever its roles. It finds the node that an MQTT client
 * is connected to.
 */
export class MqttServiceClient {
  readonly #client: ServiceClient<MqttRpc>
  readonly #isEvicted: () => boolean

  /**
   * Creates a client that calls the `Mqtt` gRPC service on the cluster's nodes.
   * @param isEvicted Whether this node is slow, and must leave publishes to another.
   */
  constructor(host: ServiceHost, isEvicted: () => boolean = () => false) {
    this.#isEvicted = isEvicted
    this.#client = host.client(MQTT_SERVICE)
  }

  /**
   * Finds a client's connection. Two nodes may both report a client that is moving; the newer connection wins.
   * `withBacklog` lists the processes in which its closed connections still have publishes waiting.
   * @param findMs how long to wait for each node, here and in the methods that must first find the client
   */
  async find(
    tenant: TenantId,
    clientId: string,
    findMs?: number,
  ): Promise<ClientResult<{ node: Member; session: OpenSession }> & { withBacklog: Member[] }> {
    const options = { deadlineMs: findMs, conclusive: true }
    const { answers, silent } = await this.#client.all((stub) => stub.getLocalClient({ tenant, clientId }), options)
    const found = answers.flatMap(({ node, answer: { client } }) =>
      client ? [{ node, session: fromClient(client) }] : [],
    )
    found.sort((a, b) => b.session.connectedAtMs - a.session.connectedAtMs)
    const withBacklog = answers.filter(({ answer }) => answer.hasBacklog).map(({ node }) => node)
    return { result: found[0] ?? null, silent, withBacklog }
  }

  /** Asks every node for one page of the tenant's connected clients. If `only` is set, only that node is asked. */
  pages(tenant: TenantId, query: Page & { prefix: string }, only: NodeId | null): Promise<BroadcastResult<OpenPage>> {
    const { after, prefix, limit } = query
    const list = async (stub: Stub<MqttRpc>) => {
      const { clients, until } = await stub.listLocalClients({ tenant, after, prefix, limit })
      return { sessions: clients.map(fromClient), until }
    }
    return this.#client.all(list, { only, withWorkers: true })
  }

  /**
   * Closes a client's connection. Without a redirect, its waiting publishes are dropped on every node. The result is false
   * if there was neither, or if the client may be connected to a silent node.
   */
  async disconnect(
    tenant: TenantId,
    clientId: string,
    redirect: RedirectTarget | null,
    findMs?: number,
  ): Promise<ClientResult<boolean>> {
    const { result: found, silent, withBacklog } = await this.find(tenant, clientId, findMs)
    const nodes = redirect === null ? withBacklog.filter(({ id }) => id !== found?.node.id) : []
    if (found !== null) nodes.unshift(found.node)
    const end = async (stub: Stub<MqttRpc>) => (await stub.disconnectLocalClient({ tenant, clientId, redirect })).ended
    const ended = await Promise.all(nodes.map((node) => this.#onNode(node, clientId, end)))
    return { result: ended.includes(true) && (found !== null || silent.length === 0), silent }
  }

  subscriptions(
    tenant: TenantId,
    clientId: string,
    page: Page,
    findMs?: number,
  ): Promise<ClientResult<ListSubscriptionsResponse>> {
    return this.#onClientNode(tenant, clientId, findMs, async (stub) => {
      return (await stub.listLocalSubscriptions({ tenant, clientId, ...page })).page
    })
  }

  /** Adds a subscription on behalf of a connected client. The result is the SUBACK reason code. */
  subscribe(
    tenant: TenantId,
    clientId: string,
    subscription: AdminSubscription,
    findMs?: number,
  ): Promise<ClientResult<number>> {
    return this.#onClientNode(tenant, clientId, findMs, async (stub) => {
      return (await stub.subscribeLocal(toSubscribeRequest(tenant, clientId, subscription))).reasonCode
    })
  }

  /** Unsubscribes a connected client. The result is whether the subscription existed. */
  unsubscribe(tenant: TenantId, clientId: string, filter: string, findMs?: number): Promise<ClientResult<boolean>> {
    return this.#onClientNode(tenant, clientId, findMs, async (stub) => {
      return (await stub.unsubscribeLocal({ tenant, clientId, filter })).existed
    })
  }

  /**
   * Asks one node for its clean-session subscribers to each of the topic filters. In the result, `subscribers` is null
   * if the node did not respond.
   * @param check a topic, to find which of those subscribers and of the named sessions may not receive it
   */
  async subscribers(
    node: NodeId,
    tenant: TenantId,
    filters: readonly string[],
    limit: number,
    check?: Pick<ListLocalSubscribersRequest, 'topic' | 'sessions'>,
  ): Promise<NodeSubscribers> {
    const request = { tenant, filters, limit, ...check }
    const { answers, silent } = await this.#client.all((stub) => stub.listLocalSubscribers(request), { only: node })
    const { subscribers = null, withheld = [], checked = 0 } = answers[0]?.answer ?? {}
    return { subscribers, withheld, checked, silent }
  }

  /** Asks every node for one page of the tenants that have clients connected to it. */
  tenants(page: Page): Promise<BroadcastResult<ListLocalTenantsResponse>> {
    return this.#client.all((stub) => stub.listLocalTenants(page))
  }

  /**
   * Asks all nodes to measure their traffic at the same time, and returns the busiest clients and tenants of each.
   * @param tenant the tenant to measure, or null for all tenants
   */
  sample(tenant: TenantId | null, limit: number): Promise<BroadcastResult<Busy>> {
    const sample = async (stub: Stub<MqttRpc>) => fromSample(await stub.sampleLocalTraffic({ tenant, limit }))
    return this.#client.all(sample, { deadlineMs: SAMPLE_MS + 2_000 })
  }

  async publish(tenant: TenantId, message: MessageInput, byTenantToken = false): Promise<PublishResponse> {
    return await this.#publisher().publish({ tenant, message: fromMessageJson(message), byTenantToken })
  }

  /** Publishes messages in order. A failed message does not stop the others. */
  publishAll(tenant: TenantId, given: readonly MessageInput[], byTenantToken = false): Promise<BatchPublishResult[]> {
    return publishJsonBatch(given, (messages) => this.#publisher().publishBatch({ tenant, messages, byTenantToken }))
  }

  #publisher(): Stub<MqttRpc> {
    if (this.#isEvicted()) return this.#client.remote
    if (this.#client.alive().length > 0) return this.#client.any
    throw new BrokerError('UNAVAILABLE', 'Cannot publish: no live node has the role "mqtt" in node.roles; start one')
  }

  async #onClientNode<Result>(
    tenant: TenantId,
    clientId: string,
    findMs: number | undefined,
    call: (stub: Stub<MqttRpc>) => Promise<Result | null>,
  ): Promise<ClientResult<Result>> {
    const { result: found, silent } = await this.find(tenant, clientId, findMs)
    return { result: found && (await this.#onNode(found.node, clientId, call)), silent }
  }

  async #onNode<Result>(
    { id, name }: Member,
    clientId: string,
    call: (stub: Stub<MqttRpc>) => Promise<Result | null>,
  ): Promise<Result | null> {
    const { answers, silent: failed } = await this.#client.all(call, {
      only: id,
      deadlineMs: CLIENT_NODE_DEADLINE_MS,
      conclusive: true,
    })
    if (failed.length === 0) return answers[0]?.answer ?? null
    const text = `The request to node ${name}, where client "${clientId}" is connected, failed and may still take effect: ${failed[0]!.error}`
    throw new BrokerError('UNAVAILABLE', text)
  }
}
