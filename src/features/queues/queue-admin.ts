import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import { deadLetterInbox, parseDeadLetterQueueName } from '../../domain/dead-letter-inbox.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import { isValidTopicFilter, parseSharedFilter } from '../../domain/topic.ts'
import {
  furthestBehind,
  groupInbox,
  type Inbox,
  type InboxKey,
  isSessionName,
  partitionInbox,
  purgeMarkOf,
  type QueueClient,
  type QueueKind,
  type QueueReport,
  type QueueSelection,
  sequenceBase,
  type WholeQueue,
} from '../../inbox/index.ts'
import type { MqttServiceClient } from '../../mqtt/index.ts'
import type { BroadcastOptions, UnreachableNode } from '../../rpc/index.ts'
import { NoResponse, untilKnown } from '../../rpc/no-response.ts'
import { type MessageOutput, quote, showMessage } from '../messages/dto.ts'
import { GROUP_PAGE_MAX, type TopicsClient } from '../topics/service.ts'
import type { PROBLEMS } from './schemas.ts'
import { problemViews, type QueueDetails, type QueueView, storedView, unstoredViews } from './views.ts'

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
      (selection.kind ?? 'group') !== 'group' ? { groups: [], more: false, silent: [] } : this.#unstored(tenant, ''),
    ])
    const all = [...stored.queues.map((report) => storedView(report, names, this.#parts.clock)), ...unstored.groups]
    all.sort(furthestBehind(selection.sort))
    return {
      queues: all.slice(0, selection.limit).map(({ members: _, ...queue }) => queue),
      more: stored.more || unstored.more || all.length > selection.limit,
      indexing: stored.indexing,
      silent: unstored.silent,
    }
  }

  async problems(only: TenantId | null): Promise<Static<typeof PROBLEMS>> {
    const found = await this.#parts.inbox.queues.problems(only)
    return { ...found, ...problemViews(found, this.#parts.names, this.#parts.clock) }
  }

  async show(name: QueueName): Promise<QueueDetails & { purgeMark: string }> {
    const { mqtt, names, clock } = this.#parts
    const report = await this.#report(name)
    if (report === null) {
      // A client id may look like the name of a dead-letter queue, and takes precedence.
      if (name.kind === undefined && parseDeadLetterQueueName(name.queue) !== null)
        return await this.show({ ...name, kind: 'dead-letters' })
      if (kindOf(name) !== 'group') throw notFound(name)
      return await untilKnown(clock, `find queue ${quote(name.queue)}`, async (deadlineMs) => {
        const { groups, silent } = await this.#unstored(name.tenant, name.queue, { deadlineMs, conclusive: true })
        if (groups.length === 0 && silent.length === 0) throw notFound(name)
        return groups[0] === undefined ? new NoResponse(silent) : { ...groups[0], purgeMark: '' }
      })
    }
    const view = { ...storedView(report, names, clock), purgeMark: purgeMarkOf(report.partitions) }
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
    const remaining = (await this.#partitions(name)).filter(({ base, appended }) => page.after < base + appended)
    const [queue, ...later] = remaining.filter(({ messages }) => messages > 0)
    if (queue === undefined) return { messages: [], next: null }
    const { base } = queue
    const after = Math.max(page.after - base, queue.firstSequence - 1)
    const { entries, next } = await inbox.peek(queue, { after, limit: page.limit, bytesMax: PAGE_BYTES })
    const messages = entries.map(({ sequence, message, qos, retain }) => {
      return { sequence: base + sequence, message: message && showMessage({ ...message, qos, retain }, clock, payload) }
    })
    if (next !== null && next < queue.appended) return { messages, next: String(base + next) }
    if (later.length === 0 || messages.length > 0) return { messages, next: later[0]?.base.toString() ?? null }
    return await this.peek(name, { after: later[0]!.base, limit: page.limit }, payload)
  }

  async delete(name: QueueName, sequence: number): Promise<{ deleted: number }> {
    const queue = (await this.#partitions(name)).findLast(({ base }) => base <= sequence)!
    const deleted = await this.#parts.inbox.queues.discard(queue, sequence - queue.base)
    if (deleted > 0) return { deleted }
    throw new BrokerError(
      'NOT_FOUND',
      `Queue ${quote(name.queue)} has no message ${sequence}: it may have been acknowledged, dropped or deleted`,
    )
  }

  /** @param mark keeps the messages that have arrived since this purge mark */
  async purge(name: QueueName, mark?: string): Promise<{ purged: number }> {
    return { purged: await this.#parts.inbox.queues.purge(await this.#partitions(name), mark) }
  }

  async #report(name: QueueName): Promise<WholeQueue | null> {
    const report = await this.#parts.inbox.queues.report(keyOf(name))
    // A clean session is stored only for its will or its presence.
    return report?.kind === 'session' && !report.members[0]!.persistent && report.appended === 0 ? null : report
  }

  /** Returns a queue's partitions. Operators see each sequence number with the `base` of its partition added. */
  async #partitions(name: QueueName): Promise<(InboxKey & QueueReport & { base: number })[]> {
    const report = await this.#report(name)
    if (report === null) throw notFound(name)
    const { tenant, inbox } = keyOf(name)
    return report.partitions.map((each) => {
      const partition = each.division?.partition ?? 0
      return { tenant, inbox: partitionInbox(inbox, partition), base: sequenceBase(partition), ...each }
    })
  }

  /** Collects the groups that have only clean members. `only` is the one to find, or empty for all. */
  async #unstored(
    tenant: TenantId,
    only: string,
    options?: BroadcastOptions,
  ): Promise<{ groups: QueueDetails[]; more: boolean; silent: UnreachableNode[] }> {
    const request = { tenant, after: '', limit: GROUP_PAGE_MAX, withoutQueue: true, only }
    const { answers, silent } = await this.#parts.topics.all((stub) => stub.listLocalGroups(request), options)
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
  const owner = name.kind === 'dead-letters' ? parseDeadLetterQueueName(queue) : null
  if (owner !== null) return { tenant, inbox: deadLetterInbox(owner) }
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
      ? 'that group is not declared, and no persistent session is a member of it'
      : name.kind === 'dead-letters'
        ? 'no dead letter was stored under that name'
        : "no persistent session has that client id (write a group as '$share/GROUP/FILTER')"
  return new BrokerError(
    'NOT_FOUND',
    `There is no stored queue ${quote(name.queue)} in tenant "${name.tenant}": ${cause}`,
  )
}
