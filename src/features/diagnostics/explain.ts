import type { Static } from '@sinclair/typebox'
import { withholdingRule } from '../../auth/index.ts'
import type { ListenerAuth } from '../../auth/listener-auth.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import { keepsOrder } from '../../domain/group-order.ts'
import type { InboxId, NodeId, TenantId } from '../../domain/ids.ts'
import type { RuleEffect } from '../../domain/rule-effects.ts'
import { type DeclaredGroups, groupInbox, type InboxClient, inboxStart } from '../../inbox/index.ts'
import type { ReportedRange } from '../../kv/controller/store-reports.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { MqttServiceClient } from '../../mqtt/index.ts'
import type { DistRpc, MatchedGroup, MatchedNode, MatchedSession } from '../../rpc/generated/dist.ts'
import type { ListLocalSubscribersRequest, ListLocalSubscribersResponse } from '../../rpc/generated/mqtt.ts'
import type { Stub, UnreachableNode } from '../../rpc/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { findNearMisses, type NearMisses } from './near-misses.ts'
import type { EXPLANATION } from './schemas.ts'
import type { TopicPath } from './topic-path.ts'

export interface ExplainOptions {
  /** The name of this node. */
  node: string
  mqtt: Pick<MqttServiceClient, 'subscribers'>
  names: NodeNames
  settings: Pick<SettingsSource, 'of'>
  dist: Pick<Stub<DistRpc>, 'match' | 'findNearMisses'>
  auth: Pick<ListenerAuth, 'offlinePermissions'>
  inbox: Pick<InboxClient, 'head' | 'groupQueue'>
  declared?: DeclaredGroups
  path(tenant: TenantId, topic: string): TopicPath
  /** Returns the status of each range that stores persistent sessions, as gossiped by the range's leader. */
  gossiped(): readonly ReportedRange[]
}

/** The state of the explanation of one destination while its parts are collected. */
interface Context {
  tenant: TenantId
  topic: string
  /** The status of the ranges that store the queued messages. */
  ranges: readonly ReportedRange[]
  /** By node name. */
  silent: Map<string, UnreachableNode>
  /** By client id. */
  withheld: Map<string, Withheld>
  unchecked: number
}

export interface Explanation extends Static<typeof EXPLANATION> {
  rules: RuleEffect[]
}

export type Receiver = Explanation['receivers'][number]
type Reached = Pick<Receiver, 'topic' | 'conditional'>
type Group = Extract<Receiver, { kind: 'group' }>
type GroupPart = Group['members'][number]
type Queue = Pick<Group, 'queuedMessages' | 'queuedBytes' | 'range' | 'leader'>
type Withheld = Explanation['withheld'][number]

type Matched = Omit<Explanation, 'topic' | 'notes' | 'rules' | keyof NearMisses>

/** Maximum subscribers of each kind that `flockmq explain` lists, and maximum filters per subscriber. */
const RECEIVERS_MAX = 100
const CLIENTS_MAX = 20
const HEAD_MS = 1_000
const NO_QUEUE: Queue = { queuedMessages: null, queuedBytes: null, range: null, leader: null }

/**
 * Lists the subscribers that would receive a message on a topic, by following the prefixes and rules, and matching
 * the resulting topics as a publish would. It uses this node's route table if it has one.
 */
export class Explain {
  readonly #options: ExplainOptions

  constructor(options: ExplainOptions) {
    this.#options = options
  }

  /** @param otherTenants whether the caller may see the subscribers of other tenants */
  async topic(tenant: TenantId, topic: string, otherTenants = false): Promise<Explanation> {
    const { notes, effects, destinations } = this.#options.path(tenant, topic)
    const [nearMisses, found] = await Promise.all([
      findNearMisses(this.#options, { tenant, topic: destinations[0]?.topic ?? topic, otherTenants }),
      Promise.all(
        destinations.map(({ topic: to, conditional }) =>
          this.#destination(tenant, to, { ...(to !== topic && { topic: to }), ...(conditional && { conditional }) }),
        ),
      ),
    ])
    return {
      topic,
      node: found[0]?.node ?? this.#options.node,
      complete: found.every(({ complete }) => complete),
      notes,
      rules: effects,
      receivers: found.flatMap(({ receivers }) => receivers),
      more: found.reduce((sum, { more }) => sum + more, 0),
      withheld: found.flatMap(({ withheld }) => withheld).sort((a, b) => (a.client < b.client ? -1 : 1)),
      unchecked: found.reduce((sum, { unchecked }) => sum + unchecked, 0),
      silent: [...new Map(found.flatMap(({ silent }) => silent.map((each) => [each.node, each] as const))).values()],
      ...nearMisses,
    }
  }

  async #destination(tenant: TenantId, topic: string, reached: Reached): Promise<Matched> {
    const { dist, names, gossiped } = this.#options
    const match = await dist.match({ tenant, topic, limit: RECEIVERS_MAX })
    const context: Context = { tenant, topic, ranges: gossiped(), silent: new Map(), withheld: new Map(), unchecked: 0 }
    const receivers = await Promise.all([
      ...match.nodes.map((node) => this.#clients(context, node)),
      this.#sessions(context, match.sessions),
      ...match.groups.map((group) => this.#group(context, group)),
      ...match.connectors.map(({ name: connector, partition, subscriptions }) =>
        subscriptions.map(({ filter, qos }): Receiver => ({ kind: 'connector', filter, qos, connector, partition })),
      ),
      ...match.streams.map(({ name: stream, partition, filters }) =>
        filters.map((filter): Receiver => ({ kind: 'stream', filter, stream, partition })),
      ),
      ...match.plugins.map(({ broker, receiver, filter }): Receiver => ({ kind: 'plugin', broker, receiver, filter })),
    ])
    const { nodeId, complete, more } = match
    return {
      node: names.of(nodeId),
      complete,
      receivers: receivers.flat().map((receiver) => ({ ...receiver, ...reached })),
      more,
      withheld: [...context.withheld.values()].map((each) => (reached.topic ? { topic, ...each } : each)),
      unchecked: context.unchecked,
      silent: [...context.silent.values()],
    }
  }

  async #clients(context: Context, { nodeId, filters }: MatchedNode): Promise<Receiver[]> {
    const found = await this.#check(context, nodeId, { filters })
    const node = this.#options.names.of(nodeId)
    return filters.flatMap((filter, index): Receiver | [] => {
      const { total = null, clients = [] } = found?.subscribers[index] ?? {}
      // A node keeps a route for some seconds after its last subscriber has left.
      if (total === 0) return []
      context.unchecked += total ?? 0
      return { kind: 'clients', filter, node, total, clients: [...clients] }
    })
  }

  async #sessions(context: Context, sessions: readonly MatchedSession[]): Promise<Receiver[]> {
    const { tenant } = context
    const { inbox, names } = this.#options
    const heads = await Promise.all(
      sessions.map(({ clientId }) => inbox.head({ tenant, inbox: clientId as InboxId }, HEAD_MS).catch(() => null)),
    )
    context.unchecked += sessions.length
    const online = new Map<string, string[]>()
    const receivers = sessions.flatMap(({ clientId: client, subscriptions }, index) => {
      const { queuedMessages = null, queuedBytes = null, node = null, user, limitsSource } = heads[index] ?? {}
      if (node !== null) online.set(node, [...(online.get(node) ?? []), client])
      else if (user !== undefined) this.#checkOffline(context, client, user, limitsSource)
      const queue = { ...this.#locateQueue(context, client as InboxId), queuedMessages, queuedBytes }
      return subscriptions.map(({ filter, qos }): Receiver => {
        return { kind: 'session', filter, qos, client, node: node === null ? null : names.of(node), ...queue }
      })
    })
    await Promise.all([...online].map(([node, clients]) => this.#check(context, node, { sessions: clients })))
    return receivers
  }

  /** Lets a node check the permissions of its clients, which only it has. Returns null if it does not respond. */
  async #check(
    context: Context,
    nodeId: string,
    clients: Partial<Pick<ListLocalSubscribersRequest, 'filters' | 'sessions'>>,
  ): Promise<ListLocalSubscribersResponse | null> {
    const { mqtt, names } = this.#options
    const { tenant, topic } = context
    const { filters = [], sessions = [] } = clients
    const found = await mqtt.subscribers(nodeId as NodeId, tenant, filters, CLIENTS_MAX, { topic, sessions })
    const { subscribers, withheld, checked, silent } = found
    for (const each of silent) context.silent.set(each.node, each)
    context.unchecked -= checked
    for (const { clientId: client, rule } of withheld)
      context.withheld.set(client, { client, node: names.of(nodeId), rule })
    return subscribers && { subscribers, withheld, checked }
  }

  #checkOffline(context: Context, client: string, user: string, source?: string): void {
    const permissions = this.#options.auth.offlinePermissions(
      { tenant: context.tenant, user, clientId: client },
      source,
    )
    if (permissions === undefined) return
    context.unchecked--
    const rule = withholdingRule(permissions, context.topic)
    if (rule !== null) context.withheld.set(client, { client, node: null, rule })
  }

  async #group(context: Context, { group, filter, ordered, members }: MatchedGroup): Promise<Receiver> {
    const { tenant } = context
    const { inbox, names } = this.#options
    const parts = members.map(({ nodeId, count }): GroupPart => {
      return nodeId === null ? { node: null, members: null } : { node: names.of(nodeId), members: count }
    })
    const declared = this.#options.declared?.of(tenant, { group, filter, ordered })
    const isOrdered = keepsOrder({ group, ordered }, this.#options.settings.of(tenant), declared)
    const receiver = { kind: 'group', filter, group, ordered: isOrdered, members: parts } as const
    if (!members.some(({ nodeId }) => nodeId === null)) return { ...receiver, ...NO_QUEUE }
    const name = groupInbox({ tenant, group, filter, ordered })
    const queued = await inbox.groupQueue({ tenant, group, filter, ordered }, HEAD_MS).catch(() => null)
    const { queuedMessages = null, queuedBytes = null } = queued ?? {}
    return { ...receiver, ...this.#locateQueue(context, name), queuedMessages, queuedBytes }
  }

  #locateQueue({ tenant, ranges }: Context, inbox: InboxId): Pick<Queue, 'range' | 'leader'> {
    const key = inboxStart(tenant, inbox)
    const found = ranges.find(({ descriptor }) => within(key, descriptor))
    if (found === undefined) return { range: null, leader: null }
    return { range: found.descriptor.id, leader: this.#options.names.of(found.leader) }
  }
}
