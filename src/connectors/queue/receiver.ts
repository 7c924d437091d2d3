/**
 * Appends messages to the queues of connectors. Unlike a session's queue, such a queue stores messages of every QoS,
 * is limited by the connector's backlog instead of the tenant's storage quota, and can refuse the publisher when it is full.
 */
import type { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { Dist, MatchedInbox, TopicEntry } from '../../dist/index.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import { type Message, messageBytes } from '../../domain/message.ts'
import type { EventBus } from '../../events/index.ts'
import { type Inbox, type InsertTarget, ownerNameOf, queueFull } from '../../inbox/index.ts'
import {
  type Publication,
  type PublishCompletion,
  type Receiver,
  removeStaleRoutes,
  reportUndelivered,
} from '../../mqtt/index.ts'
import type { QuotaIndex } from '../../tenant/index.ts'

interface Parts {
  quotas: QuotaIndex
  dist: Pick<Dist, 'changeWith'>
  inbox: Pick<Inbox, 'insert' | 'fullQueues'>
  events: Pick<EventBus, 'drop' | 'report'>
  log: Logger
}

const NO_IDS: readonly number[] = []

export class ConnectorReceiver implements Receiver {
  readonly isQueue = true
  readonly #parts: Parts

  constructor(parts: Parts) {
    this.#parts = parts
  }

  /**
   * Refuses a publish early if a connector's queue that must store it is known to be full. Returns the error for the
   * publisher, or null if the publish may proceed.
   */
  refusal(
    tenant: TenantId,
    { qos }: Publication,
    { connectors }: TopicEntry,
    completion: PublishCompletion,
  ): BrokerError | null {
    for (const queue of connectors) {
      const { inbox } = queue
      if (isOwnQueue(inbox, completion)) continue
      const { fullQueues } = this.#parts.inbox
      // The ceiling also stops a publisher that waits for no write, which could otherwise fill the disk.
      const mayStop = queue.qos > 0 && qos > 0 && completion.hasPublisher
      if (!mayStop || !(completion.isRefusable || fullQueues.isAtCeiling({ tenant, inbox }))) continue
      const refusal = fullQueues.refusal({ tenant, inbox }, completion.context.whenFull)
      if (refusal !== null) return refusal
    }
    return null
  }

  deliver(tenant: TenantId, publication: Publication, { connectors }: TopicEntry, completion: PublishCompletion): void {
    for (const queue of connectors) {
      const { inbox } = queue
      if (isOwnQueue(inbox, completion)) continue
      completion.matched++
      if (this.#misses(tenant, queue, publication.qos, completion)) {
        completion.isPartial = true
        this.#dropped(tenant, inbox, publication)
      } else this.#insert(tenant, publication.message(), queue, completion)
    }
  }

  /** At the tenant's ceiling, a queue misses only QoS 0. */
  #misses(tenant: TenantId, queue: MatchedInbox, qos: number, completion: PublishCompletion): boolean {
    if (!mayMiss(queue, qos, completion)) return false
    const { fullQueues } = this.#parts.inbox
    const key = { tenant, inbox: queue.inbox }
    return fullQueues.has(key) || ((qos === 0 || queue.qos === 0) && fullQueues.isAtCeiling(key))
  }

  /**
   * Appends a message to a connector's queue. The publisher waits for the Raft commit even if the tenant's durability
   * is `quorum-mem` (acknowledge once a quorum has it in memory). Only the commit shows whether the queue had space.
   */
  #insert(tenant: TenantId, message: Message, queue: MatchedInbox, completion: PublishCompletion) {
    const { inbox, incarnation } = queue
    // Always mark the queue entry as QoS 1, so that it stays queued until the connector acknowledges it. The message
    // itself keeps the QoS with which it was published.
    const target: InsertTarget = { inbox, incarnation, qos: 1, retain: message.retain, subscriptionIds: NO_IDS }
    const use = this.#parts.quotas.of(tenant)
    use.charge(use.rates.persistentFanoutBytesPerSecond, message.payload.length)
    const settle = completion.expect()
    const stored = completion.storing(tenant, 1, messageBytes(message))
    const isKept = !mayMiss(queue, message.qos, completion)
    const allowance = isKept && !completion.hasPublisher ? 'reserve' : undefined
    this.#parts.inbox.insert(
      tenant,
      { message, targets: [target], dedup: completion.dedup, isAdmitted: isKept, allowance },
      (error, results) => {
        const result = results?.[0]
        if (result === 'full') this.#parts.inbox.fullQueues.add({ tenant, inbox })
        else if (result === 'absent') removeStaleRoutes(this.#parts, tenant, target, { inboxes: [queue], groups: [] })
        completion.isPartial ||= result === 'full'
        const isRefused = result === 'full' && isKept
        const publisherWaits = settle(isRefused ? queueFull(inbox) : error)
        if (error !== null) reportUndelivered(this.#parts.events, tenant, message, error, publisherWaits)
        else if (result === 'dropped' || (result === 'full' && !isRefused)) this.#dropped(tenant, inbox, message)
        stored()
      },
    )
  }

  #dropped(tenant: TenantId, inbox: InboxId, { topic, qos }: Pick<Message, 'topic' | 'qos'>): void {
    this.#parts.events.drop('queue-full', tenant, ownerNameOf(inbox), topic, qos)
  }
}

function isOwnQueue(inbox: InboxId, { context: { ownQueues } }: PublishCompletion): boolean {
  return ownQueues !== undefined && inbox.startsWith(ownQueues)
}

/**
 * Whether a connector whose queue is full misses this message. One that the broker has accepted earlier, such as a will
 * or a due delayed message, is stored in the queue's reserve instead, and beyond that the broker retries it.
 */
function mayMiss(queue: MatchedInbox, qos: number, completion: PublishCompletion): boolean {
  return queue.qos === 0 || qos === 0 || !completion.waits
}
