import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { InboxId, TenantId } from '../../base/ids.ts'
import { isValidTopicFilter, parseSharedFilter } from '../../base/topic.ts'
import {
  furthestBehind,
  groupInbox,
  type Inbox,
  type InboxKey,
  isSessionName,
  type QueueClient,
  type QueueKind,
  type QueueReport,
  type QueueSelection,
} from '../../inbox/index.ts'
import type { MqttServiceClient } from '../../mqtt/index.ts'
import type { UnreachableNode } from '../../rpc/index.ts'
import { type MessageOutput, quote, showMessage } from '../messages/dto.ts'
import type { NodeNames } from '../node-names.ts'
import { GROUP_PAGE_MAX, type TopicsClient } from '../topics/service.ts'
import { type QueueDetails, type QueueView, storedView, unstoredViews } from './views.ts'

/** A page of messages ends at this size, even if it has fewer than requested. */
const PAGE_BYTES = 1024 * 1024

export interface QueueAdminParts {
  inbox: Pick<Inbox, 'peek'> & { queues: QueueClient }
  mqtt: Pick<MqttServiceClient, 'find'>
  topics: TopicsClient
  names: Pick<NodeNames, 'of'>
  clock: Clock
}

export interface QueueName {
  tenant: TenantId
  /** A client id, or a shared subscription. */
  queue: string
  /** Needed only for a client id that looks like a shared subscription. */
  kind?: QueueKind | undefined
}

/** Lists, shows and edits the queues of sessions and shared subscriptions, from any node. */
export class QueueAdmin {
  readonly #parts: QueueAdminParts

  constructor(parts: QueueAdminParts) {
    this.#parts = parts
  }

  async list(
    tenant: TenantId,
    selection: QueueSelection,
  ): Promise<{ queues: QueueView[]; more: boolean; indexing: boolean; silent: UnreachableNode[] }> {
    const { inbox, names } = this.#parts
    const [stored, unstored] = await Promise.all([
      inbox.queues.list(tenant, selection),
      selection.kind === 'session' ? { groups: [], more: false, silent: [] } : this.#unstored(tenant, ''),
    ])
    const all = [...stored.queues.map((report) => storedView(report, names)), ...unstored.groups]
    all.sort(furthestBehind(selection.sort))
    return {
      queues: all.slice(0, selection.limit).map(({ members: _, ...queue }) => queue),
      more: stored.more || unstored.more || all.length > selection.limit,
      indexing: stored.indexing,
      silent: unstored.silent,
    }
  }

  async show(name: QueueName): Promise<QueueDetails> {
    const { mqtt, names } = this.#parts
    const report = await this.#report(name)
    if (report === null) {
      const [group] = kindOf(name) === 'group' ? (await this.#unstored(name.tenant, name.queue)).groups : []
      if (group === undefined) throw notFound(name)
      return group
    }
    const view = storedView(report, names)
    if (view.kind === 'group' || view.consumers === 0) return view
    const unacknowledged = (await mqtt.find(name.tenant, name.queue)).result?.session.inFlight ?? null
    return { ...view, unacknowledged, members: view.members.map((member) => ({ ...member, unacknowledged })) }
  }

  async peek(
    name: QueueName,
    page: { after: number; limit: number },
    payload: boolean,
  ): Promise<{ messages: { sequence: number; message: MessageOutput | null }[]; next: string | null }> {
    const { inbox, clock } = this.#parts
    const queue = await this.#stored(name)
    const after = Math.max(page.after, queue.firstSequence - 1)
    const { entries, next } = await inbox.peek(queue, { after, limit: page.limit, bytesMax: PAGE_BYTES })
    const messages = entries.map(({ sequence, message, qos, retain }) => {
      return { sequence, message: message && showMessage({ ...message, qos, retain }, clock, payload) }
    })
    return { messages, next: next === null || next >= queue.appended ? null : String(next) }
  }

  async delete(name: QueueName, sequence: number): Promise<{ deleted: number }> {
    const deleted = await this.#parts.inbox.queues.discard(await this.#stored(name), sequence)
    if (deleted > 0) return { deleted }
    throw new BrokerError(
      'NOT_FOUND',
      `Queue ${quote(name.queue)} has no message ${sequence}: it may have been acknowledged, dropped or deleted`,
    )
  }

  async purge(name: QueueName): Promise<{ purged: number }> {
    return { purged: await this.#parts.inbox.queues.discard(await this.#stored(name), null) }
  }

  async #report(name: QueueName): Promise<QueueReport | null> {
    const report = await this.#parts.inbox.queues.report(keyOf(name))
    // A clean session is stored only for its will or its presence.
    return report?.kind === 'session' && !report.members[0]!.persistent && report.appended === 0 ? null : report
  }

  async #stored(name: QueueName): Promise<InboxKey & QueueReport> {
    const report = await this.#report(name)
    if (report === null) throw notFound(name)
    return { ...keyOf(name), ...report }
  }

  /** Collects the groups that have only clean members. `only` is the one to find, or empty for all. */
  async #unstored(
    tenant: TenantId,
    only: string,
  ): Promise<{ groups: QueueDetails[]; more: boolean; silent: UnreachableNode[] }> {
    const request = { tenant, after: '', limit: GROUP_PAGE_MAX, withoutQueue: true, only }
    const { answers, silent } = await this.#parts.topics.all((stub) => stub.listLocalGroups(request))
    const reports = answers.flatMap(({ node, answer }) => answer.groups.map((group) => ({ ...group, node: node.name })))
    return { groups: unstoredViews(reports), more: answers.some(({ answer }) => answer.more), silent }
  }
}

function kindOf({ queue, kind }: QueueName): QueueKind {
  return kind ?? (/^\$o?share\//.test(queue) ? 'group' : 'session')
}

function keyOf(name: QueueName): InboxKey {
  const { tenant, queue } = name
  if (kindOf(name) === 'session' && isSessionName(queue)) return { tenant, inbox: queue as InboxId }
  const shared = isValidTopicFilter(queue) ? parseSharedFilter(queue) : null
  if (shared !== null) return { tenant, inbox: groupInbox({ tenant, ...shared }) }
  throw new BrokerError(
    'INVALID_ARGUMENT',
    `Invalid queue name ${quote(queue)}: give a client id, or a group as $share/GROUP/FILTER`,
  )
}

function notFound(name: QueueName): BrokerError {
  const cause =
    kindOf(name) === 'group'
      ? 'no persistent session is a member of that group'
      : "no persistent session has that client id (write a group as '$share/GROUP/FILTER')"
  return new BrokerError(
    'NOT_FOUND',
    `There is no stored queue ${quote(name.queue)} in tenant "${name.tenant}": ${cause}`,
  )
}
