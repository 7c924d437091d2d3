import { BrokerError } from '../../base/errors.ts'
import type { HostId, InboxId, TenantId } from '../../base/ids.ts'
import type { Dist, MatchedGroup, MatchedInbox, MatchedNode } from '../../dist/index.ts'
import { groupInbox, type Inbox, inboxStart } from '../../inbox/index.ts'
import type { HeardRange } from '../../kv/controller/store-reports.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { Control } from '../../rpc/admin-rpc.ts'
import type { Everywhere, SilentNode } from '../../rpc/broadcast.ts'
import type { Names } from '../node-names.ts'
import type { SessionAnswers } from './rpc-handlers.ts'

export interface ExplainOptions {
  control: Control
  /** Nodes with clients. */
  everywhere: Everywhere
  names: Names
  /** Null: this node matches nothing, and asks one that does. */
  dist: Dist | null
  inbox: Inbox
  /** What leaders told of the ranges of `inbox`. */
  heard(): readonly HeardRange[]
}

/** What all receivers of one explanation share. */
interface Look {
  tenant: TenantId
  ranges: readonly HeardRange[]
}

/** Where a queue is. */
interface Queue {
  queuedMessages: number | null
  queuedBytes: number | null
  /** Range of `inbox`, and the node that leads it; null: not known here. */
  range: string | null
  leader: string | null
}

export type Receiver =
  /** Clients whose subscriptions end with their connections: how many, and the first of them. */
  | { kind: 'clients'; filter: string; node: string; total: number | null; clients: string[] }
  /** A stored session; `node`: where its client is connected. */
  | ({ kind: 'session'; filter: string; qos: number; client: string; node: string | null } & Queue)
  /** A shared group: one of its members gets each message. The queue is that of its stored members. */
  | ({ kind: 'group'; filter: string; group: string; ordered: boolean; members: GroupPart[] } & Queue)
  | { kind: 'plugin'; filter: string; broker: string; receiver: string }

/** Members on a node; or its stored ones, which share a queue. */
interface GroupPart {
  node: string | null
  members: number | null
}

export interface Explanation {
  topic: string
  /** Node whose table was looked at. */
  node: string
  /** False: it has no match lease now, so that subscriptions may be missing, and QoS 1 and 2 wait. */
  complete: boolean
  receivers: Receiver[]
  /** Receivers that are not shown. */
  more: number
  silent: SilentNode[]
}

/** Of each kind, and filters of each receiver. */
const RECEIVERS_MAX = 100
const CLIENTS_MAX = 20
const HEAD_MS = 1_000
/** A node that looks may have to wait for one that hangs, and answers all the same. */
const LOOK_MS = 2_500
const NO_QUEUE: Queue = { queuedMessages: null, queuedBytes: null, range: null, leader: null }

/** Who gets messages of a topic, and why: what a publish on this node would find. */
export class Explain {
  readonly #options: ExplainOptions

  constructor(options: ExplainOptions) {
    this.#options = options
    options.control.handle('explain', ({ tenant, topic }) => {
      if (options.dist !== null) return this.#look(options.dist, tenant as TenantId, String(topic))
      throw new BrokerError('INVALID_ARGUMENT', 'Cannot explain a topic: this node matches none')
    })
  }

  topic(tenant: TenantId, topic: string): Promise<Explanation> {
    const { dist } = this.#options
    return dist === null ? this.#askAnother(tenant, topic) : this.#look(dist, tenant, topic)
  }

  async #look(dist: Dist, tenant: TenantId, topic: string): Promise<Explanation> {
    const { names, everywhere } = this.#options
    const complete = dist.isSure(tenant)
    const { nodes, inboxes, groups, plugins } = dist.match(tenant, topic)
    const ranges = this.#options.heard()
    const silent: SilentNode[] = []
    let more = 0
    const some = <Item>(items: readonly Item[]) => {
      more += Math.max(0, items.length - RECEIVERS_MAX)
      return items.slice(0, RECEIVERS_MAX)
    }
    const receivers = await Promise.all([
      ...nodes.map(({ node, filters }) => this.#clients(tenant, { node, filters: some(filters) }, silent)),
      ...some(inboxes).map(({ inbox, subscriptions }) => this.#session({ tenant, ranges }, inbox, some(subscriptions))),
      ...some(groups).map((group) => this.#group({ tenant, ranges }, group)),
      ...some(plugins).map(({ broker, receiver, filter }): Receiver => ({ kind: 'plugin', broker, receiver, filter })),
    ])
    return { topic, node: names.of(everywhere.self), complete, receivers: receivers.flat(), more, silent }
  }

  async #askAnother(tenant: TenantId, topic: string): Promise<Explanation> {
    const { everywhere } = this.#options
    for (const only of everywhere.alive()) {
      const { answers } = await everywhere.ask<Explanation>(
        { ask: 'explain', tenant, topic },
        { only, deadlineMs: LOOK_MS },
      )
      if (answers.length > 0) return answers[0]!.answer
    }
    throw new BrokerError('UNAVAILABLE', 'Cannot explain a topic: no node that matches messages answers')
  }

  async #clients(tenant: TenantId, { node, filters }: MatchedNode, silent: SilentNode[]): Promise<Receiver[]> {
    const { everywhere, names } = this.#options
    const question = { ask: 'subscribers', tenant, filters, limit: CLIENTS_MAX }
    const found = await everywhere.ask<SessionAnswers['subscribers']>(question, { only: node as HostId })
    silent.push(...found.silent)
    const told = found.answers[0]?.answer.subscribers
    return filters.map((filter, index) => {
      const { total = null, clients = [] } = told?.[index] ?? {}
      return { kind: 'clients', filter, node: names.of(node), total, clients }
    })
  }

  async #session(look: Look, client: InboxId, subscriptions: MatchedInbox['subscriptions']): Promise<Receiver[]> {
    const { tenant } = look
    const { inbox, names } = this.#options
    const head = await inbox.head({ tenant, inbox: client }, HEAD_MS).catch(() => null)
    const { queuedMessages = null, queuedBytes = null, node = null } = head ?? {}
    const queue = { ...this.#placeOf(look, client), queuedMessages, queuedBytes }
    return subscriptions.map(({ filter, qos }) => {
      return { kind: 'session', filter, qos, client, node: node === null ? null : names.of(node), ...queue }
    })
  }

  async #group(look: Look, { group, filter, ordered, members }: MatchedGroup): Promise<Receiver> {
    const { tenant } = look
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
    return { ...receiver, ...this.#placeOf(look, name), queuedMessages, queuedBytes }
  }

  #placeOf({ tenant, ranges }: Look, inbox: InboxId): Pick<Queue, 'range' | 'leader'> {
    const key = inboxStart(tenant, inbox)
    const found = ranges.find(({ descriptor }) => within(key, descriptor))
    if (found === undefined) return { range: null, leader: null }
    return { range: found.descriptor.id, leader: this.#options.names.of(found.leader) }
  }
}
