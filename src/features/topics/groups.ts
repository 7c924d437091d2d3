import type { Static } from '@sinclair/typebox'
import { compareUtf8 } from '../../base/collections/top-k.ts'
import { BrokerError } from '../../base/errors.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import { keepsOrder } from '../../domain/group-order.ts'
import type { TenantId } from '../../domain/ids.ts'
import { parseSharedFilter, type SharedFilter } from '../../domain/topic.ts'
import { groupInbox, type Inbox } from '../../inbox/index.ts'
import type { LocalGroup } from '../../rpc/generated/topics.ts'
import type { UnreachableNode } from '../../rpc/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import type { GROUP, MEMBER } from './schemas.ts'
import { MEMBERS_LISTED_MAX, type TopicsClient } from './service.ts'

/** Timeout in ms for reading the state of a shared subscription's queue. */
const QUEUE_MS = 1_000

export type GroupMemberView = Static<typeof MEMBER>

export type GroupView = Static<typeof GROUP> & SharedFilter

export interface SharedGroupsParts {
  nodes: TopicsClient
  inbox: Pick<Inbox, 'queued' | 'declared'>
  names: Pick<NodeNames, 'of'>
  settings: Pick<SettingsSource, 'of'>
}

/** Lists a tenant's shared subscriptions, with their members and backlogs. */
export class SharedGroups {
  readonly #parts: SharedGroupsParts

  constructor(parts: SharedGroupsParts) {
    this.#parts = parts
  }

  async list(
    tenant: TenantId,
    page: { after: string; limit: number },
  ): Promise<{ groups: GroupView[]; next: string | null; silent: UnreachableNode[] }> {
    const { answers, silent } = await this.#parts.nodes.all((stub) =>
      stub.listLocalGroups({ tenant, ...page, withoutQueue: false, only: '' }),
    )
    const reports = new Map<string, (LocalGroup & { node: string })[]>()
    for (const { node, answer } of answers) {
      for (const group of answer.groups) {
        reports.set(group.subscription, [...(reports.get(group.subscription) ?? []), { ...group, node: node.name }])
      }
    }
    const names = [...reports.keys()].sort(compareUtf8).slice(0, page.limit)
    const more = reports.size > page.limit || answers.some(({ answer }) => answer.more)
    const groups = await Promise.all(names.map((name) => this.#describe(tenant, name, reports.get(name)!)))
    return { groups, next: more ? names.at(-1)! : null, silent }
  }

  async #describe(
    tenant: TenantId,
    subscription: string,
    reports: readonly (LocalGroup & { node: string })[],
  ): Promise<GroupView> {
    const shared = parseSharedFilter(subscription)!
    const hasQueue = reports.some((report) => report.hasQueue)
    const queue = hasQueue ? await this.#queue(tenant, shared) : null
    const stored = hasQueue ? queue?.members : { total: 0, online: 0, listed: [] }
    const clean = reports.reduce((sum, { members }) => sum + members, 0)
    const members: GroupMemberView[] = [
      ...(stored?.listed ?? []).map(({ client, node, inFlight }) => {
        return { client, persistent: true, node: node === null ? null : this.#parts.names.of(node), inFlight }
      }),
      ...reports.flatMap(({ node, clients }) =>
        clients.map((client) => ({ client, persistent: false, node, inFlight: null })),
      ),
    ]
    return {
      subscription,
      ...shared,
      ordered: keepsOrder(shared, this.#parts.settings.of(tenant), this.#parts.inbox.declared.of(tenant, shared)),
      total: stored === undefined ? null : stored.total + clean,
      online: stored === undefined ? null : stored.online + clean,
      members: members
        .sort((a, b) => Number(a.node === null) - Number(b.node === null) || compareUtf8(a.client, b.client))
        .slice(0, MEMBERS_LISTED_MAX),
      hasQueue,
      queuedMessages: queue?.messages ?? null,
      queuedBytes: queue?.bytes ?? null,
    }
  }

  /**
   * Reads the state of a shared subscription's queue. Returns null instead of throwing if the queue is unavailable, so
   * that the other shared subscriptions can still be listed.
   */
  async #queue(tenant: TenantId, shared: SharedFilter) {
    const key = { tenant, inbox: groupInbox({ tenant, ...shared }) }
    try {
      return await this.#parts.inbox.queued(key, QUEUE_MS, MEMBERS_LISTED_MAX)
    } catch (error) {
      if (error instanceof BrokerError) return null
      throw error
    }
  }
}
