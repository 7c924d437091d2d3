import { BrokerError } from '../../base/errors.ts'
import type { InboxId, NodeId, TenantId } from '../../base/ids.ts'
import type { Dist, MatchedGroup, MatchedInbox, MatchedNode } from '../../dist/index.ts'
import { groupInbox, type Inbox, inboxStart } from '../../inbox/index.ts'
import type { ReportedRange } from '../../kv/controller/store-reports.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { AdminRpc } from '../../rpc/admin-rpc.ts'
import type { ClusterBroadcast, UnreachableNode } from '../../rpc/broadcast.ts'
import type { NodeNames } from '../node-names.ts'
import type { SessionRpcResponses } from './rpc-handlers.ts'

export interface ExplainOptions {
  control: AdminRpc
  /** Broadcasts a request to all nodes with the `mqtt` role, which are those that accept clients. */
  broadcast: ClusterBroadcast
  names: NodeNames
  /**
   * The routing service, or null if this node has no route table. Explain requests are then forwarded to a node that
   * has one.
   */
  dist: Dist | null
  inbox: Inbox
  /** Returns the status reports that are gossiped by the leaders of the ranges that store persistent sessions. */
  gossiped(): readonly ReportedRange[]
}

/**
 * What `flockmq explain` needs to describe a topic's subscribers: their tenant, and the ranges that store their queues.
 */
interface Context {
  tenant: TenantId
  ranges: readonly ReportedRange[]
}

/** The size and location of the message queue of a persistent session or shared subscription. */
interface Queue {
  queuedMessages: number | null
  queuedBytes: number | null
  /** The range that stores the session's or group's queue, and its leader. Null if this node does not know them. */
  range: string | null
  leader: string | null
}

export type Receiver =
  /** Clients with clean sessions on one node: their total number, and the first few client ids. */
  | { kind: 'clients'; filter: string; node: string; total: number | null; clients: string[] }
  /** A persistent session that subscribes to the topic. `node` is the node that its client is connected to. */
  | ({ kind: 'session'; filter: string; qos: number; client: string; node: string | null } & Queue)
  /**
   * A shared subscription, in which one member gets each message. Its `queue` is the stored queue of the members that
   * have persistent sessions.
   */
  | ({ kind: 'group'; filter: string; group: string; ordered: boolean; members: GroupPart[] } & Queue)
  | { kind: 'plugin'; filter: string; broker: string; receiver: string }

/**
 * The members of a shared subscription on one node or, if `node` is null, its persistent members, which share a queue.
 */
interface GroupPart {
  node: string | null
  members: number | null
}

export interface Explanation {
  topic: string
  /** The node whose copy of the subscriptions was searched for the topic's subscribers. */
  node: string
  /**
   * False if the node has no lease that confirms its copy of the subscriptions is current. Subscriptions may then be
   * missing, and QoS 1 and 2 publishes wait.
   */
  complete: boolean
  receivers: Receiver[]
  /** The number of matching subscribers that were left out because the list reached its limit. */
  more: number
  silent: UnreachableNode[]
}

/** Maximum subscribers of each kind that `flockmq explain` lists, and maximum filters per subscriber. */
const RECEIVERS_MAX = 100
const CLIENTS_MAX = 20
const HEAD_MS = 1_000
/**
 * Timeout for a `flockmq explain` request that is forwarded to another node. It is long enough for that node to time
 * out on an unresponsive third node and still respond.
 */
const FORWARD_TIMEOUT_MS = 2_500
const NO_QUEUE: Queue = { queuedMessages: null, queuedBytes: null, range: null, leader: null }

/**
 * Lists the subscribers that would receive a message on a topic, by matching the topic against the subscriptions as a
 * publish on this node would.
 */
export class Explain {
  readonly #options: ExplainOptions

  constructor(options: ExplainOptions) {
    this.#options = options
    options.control.handle('explain', ({ tenant, topic }) => {
      if (options.dist !== null) return this.#explainLocally(options.dist, tenant as TenantId, String(topic))
      throw new BrokerError(
        'INVALID_ARGUMENT',
        'Cannot list the subscribers of the topic: this node has no copy of the subscriptions; use a node with the role "mqtt"',
      )
    })
  }

  topic(tenant: TenantId, topic: string): Promise<Explanation> {
    const { dist } = this.#options
    return dist === null ? this.#forward(tenant, topic) : this.#explainLocally(dist, tenant, topic)
  }

  async #explainLocally(dist: Dist, tenant: TenantId, topic: string): Promise<Explanation> {
    const { names, broadcast } = this.#options
    const complete = dist.hasMatchLease(tenant)
    const { nodes, inboxes, groups, plugins } = dist.match(tenant, topic)
    const ranges = this.#options.gossiped()
    const silent: UnreachableNode[] = []
    let more = 0
    const truncated = <Item>(items: readonly Item[]) => {
      more += Math.max(0, items.length - RECEIVERS_MAX)
      return items.slice(0, RECEIVERS_MAX)
    }
    const receivers = await Promise.all([
      ...nodes.map(({ node, filters }) => this.#clients(tenant, { node, filters: truncated(filters) }, silent)),
      ...truncated(inboxes).map(({ inbox, subscriptions }) =>
        this.#session({ tenant, ranges }, inbox, truncated(subscriptions)),
      ),
      ...truncated(groups).map((group) => this.#group({ tenant, ranges }, group)),
      ...truncated(plugins).map(
        ({ broker, receiver, filter }): Receiver => ({ kind: 'plugin', broker, receiver, filter }),
      ),
    ])
    return { topic, node: names.of(broadcast.self), complete, receivers: receivers.flat(), more, silent }
  }

  async #forward(tenant: TenantId, topic: string): Promise<Explanation> {
    const { broadcast } = this.#options
    for (const only of broadcast.alive()) {
      const { answers } = await broadcast.request<Explanation>(
        { ask: 'explain', tenant, topic },
        { only, deadlineMs: FORWARD_TIMEOUT_MS },
      )
      if (answers.length > 0) return answers[0]!.answer
    }
    throw new BrokerError(
      'UNAVAILABLE',
      'Cannot list the subscribers of the topic: no node with the role "mqtt" responds',
    )
  }

  async #clients(tenant: TenantId, { node, filters }: MatchedNode, silent: UnreachableNode[]): Promise<Receiver[]> {
    const { broadcast, names } = this.#options
    const request = { ask: 'subscribers', tenant, filters, limit: CLIENTS_MAX }
    const found = await broadcast.request<SessionRpcResponses['subscribers']>(request, { only: node as NodeId })
    silent.push(...found.silent)
    const subscribers = found.answers[0]?.answer.subscribers
    return filters.map((filter, index) => {
      const { total = null, clients = [] } = subscribers?.[index] ?? {}
      return { kind: 'clients', filter, node: names.of(node), total, clients }
    })
  }

  async #session(context: Context, client: InboxId, subscriptions: MatchedInbox['subscriptions']): Promise<Receiver[]> {
    const { tenant } = context
    const { inbox, names } = this.#options
    const head = await inbox.head({ tenant, inbox: client }, HEAD_MS).catch(() => null)
    const { queuedMessages = null, queuedBytes = null, node = null } = head ?? {}
    const queue = { ...this.#locateQueue(context, client), queuedMessages, queuedBytes }
    return subscriptions.map(({ filter, qos }) => {
      return { kind: 'session', filter, qos, client, node: node === null ? null : names.of(node), ...queue }
    })
  }

  async #group(context: Context, { group, filter, ordered, members }: MatchedGroup): Promise<Receiver> {
    const { tenant } = context
    const { inbox, names } = this.#options
    const parts = members.map((member): GroupPart => {
      return member.kind === 'node'
        ? { node: names.of(member.node), members: member.count }
        : { node: null, members: null }
    })
    const receiver = { kind: 'group', filter, group, ordered, members: parts } as const
    if (!members.some(({ kind }) => kind === 'inbox')) return { ...receiver, ...NO_QUEUE }
    const name = groupInbox({ tenant, group, filter, ordered })
    const queued = await inbox.queued({ tenant, inbox: name }, HEAD_MS).catch(() => null)
    const { messages: queuedMessages = null, bytes: queuedBytes = null } = queued ?? {}
    return { ...receiver, ...this.#locateQueue(context, name), queuedMessages, queuedBytes }
  }

  #locateQueue({ tenant, ranges }: Context, inbox: InboxId): Pick<Queue, 'range' | 'leader'> {
    const key = inboxStart(tenant, inbox)
    const found = ranges.find(({ descriptor }) => within(key, descriptor))
    if (found === undefined) return { range: null, leader: null }
    return { range: found.descriptor.id, leader: this.#options.names.of(found.leader) }
  }
}
