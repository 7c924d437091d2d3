/**
 * Appends messages to the queues of connectors. Unlike a session's queue, such a queue stores messages of every QoS,
 * is limited by the connector's backlog instead of the tenant's storage quota, and can refuse the publisher when it is full.
 */
import { parseConnectorInbox } from '../../base/connector-inbox.ts'
import { BrokerError } from '../../base/errors.ts'
import type { InboxId, TenantId } from '../../base/ids.ts'
import { type Message, messageBytes } from '../../base/message.ts'
import type { MatchedInbox } from '../../dist/index.ts'
import { type EventBus, eventFailureReason } from '../../events/index.ts'
import { type Dedup, type Inbox, type InsertTarget, ownerNameOf } from '../../inbox/index.ts'
import type { LocalTable } from './local-table.ts'
import type { Publication } from './publication.ts'
import type { PublishCompletion } from './publish-completion.ts'
import type { TenantBackpressure } from './tenant-backpressure.ts'

interface Parts {
  table: Pick<LocalTable, 'quotas'>
  inbox: Pick<Inbox, 'insert' | 'connectors'>
  events: Pick<EventBus, 'drop' | 'report'>
}

/** Removes the subscription routes that point to a connector queue that no longer exists. */
type RemoveStale = (tenant: TenantId, target: InsertTarget, queues: readonly MatchedInbox[]) => void

const NO_IDS: readonly number[] = []

export class ConnectorDelivery {
  readonly #parts: Parts
  readonly #backlog: TenantBackpressure
  readonly #removeStale: RemoveStale

  constructor(parts: Parts, backlog: TenantBackpressure, removeStale: RemoveStale) {
    this.#parts = parts
    this.#backlog = backlog
    this.#removeStale = removeStale
  }

  /**
   * Refuses a publish early if a connector's queue that must store it is known to be full. Returns the error for the
   * publisher, or null if the publish may proceed.
   */
  refusal(
    tenant: TenantId,
    { qos }: Publication,
    queues: readonly MatchedInbox[],
    waiter: PublishCompletion,
  ): BrokerError | null {
    for (const queue of queues) {
      const { inbox } = queue
      if (isOrigin(inbox, waiter) || !holdsBack(queue, qos, waiter)) continue
      if (this.#parts.inbox.connectors.isFull({ tenant, inbox })) return backlogFull(inbox)
    }
    return null
  }

  deliver(
    tenant: TenantId,
    publication: Publication,
    queues: readonly MatchedInbox[],
    dedup: Dedup | null,
    waiter: PublishCompletion,
  ): void {
    for (const queue of queues) {
      const { inbox } = queue
      if (isOrigin(inbox, waiter)) continue
      waiter.matched++
      if (this.#parts.inbox.connectors.isFull({ tenant, inbox })) this.#dropped(tenant, inbox, publication)
      else this.#insert(tenant, publication.message(), queue, dedup, waiter)
    }
  }

  /**
   * Appends a message to a connector's queue. The publisher waits for the Raft commit even if the tenant's durability
   * is `quorum-mem` (acknowledge once a quorum has it in memory). Only the commit shows whether the queue had space.
   */
  #insert(tenant: TenantId, message: Message, queue: MatchedInbox, dedup: Dedup | null, waiter: PublishCompletion) {
    const { inbox, incarnation } = queue
    // Always mark the queue entry as QoS 1, so that it stays queued until the connector acknowledges it. The message
    // itself keeps the QoS with which it was published.
    const target: InsertTarget = { inbox, incarnation, qos: 1, retain: message.retain, subscriptionIds: NO_IDS }
    const use = this.#parts.table.quotas.of(tenant)
    use.charge(use.rates.persistentFanoutBytesPerSecond, message.payload.length)
    const settle = waiter.expect()
    const stored = waiter.storing(this.#backlog, tenant, 1, messageBytes(message))
    this.#parts.inbox.insert(tenant, { message, targets: [target], dedup }, (error, results) => {
      const result = results?.[0]
      if (result === 'full') this.#parts.inbox.connectors.markFull({ tenant, inbox })
      else if (result === 'absent') this.#removeStale(tenant, target, [queue])
      const isRefused = result === 'full' && holdsBack(queue, message.qos, waiter)
      const publisherWaits = settle(isRefused ? backlogFull(inbox) : error)
      if (error !== null) this.#failed(tenant, message, publisherWaits, error)
      else if (result === 'dropped' || (result === 'full' && !isRefused)) this.#dropped(tenant, inbox, message)
      stored()
    })
  }

  #dropped(tenant: TenantId, inbox: InboxId, { topic, qos }: Pick<Message, 'topic' | 'qos'>): void {
    this.#parts.events.drop('queue-full', tenant, ownerNameOf(inbox), topic, qos)
  }

  #failed(tenant: TenantId, { topic, qos, publisher }: Message, publisherWaits: boolean, error: Error): void {
    const { events } = this.#parts
    const detail = { reason: eventFailureReason(error), topic, qos, count: 1, message: error.message }
    events.report('deliver.failed', tenant, publisher, 0, detail)
    if (!publisherWaits) events.drop('unavailable', tenant, publisher, topic, qos)
  }
}

function isOrigin(inbox: InboxId, { origin }: PublishCompletion): boolean {
  return origin !== null && inbox.startsWith(origin)
}

/**
 * Whether this publish must be refused when the connector's queue is full. If not, only that connector misses the
 * message.
 */
function holdsBack(queue: MatchedInbox, qos: number, waiter: PublishCompletion): boolean {
  return queue.qos > 0 && qos > 0 && waiter.waits && waiter.refusable
}

function backlogFull(inbox: InboxId): BrokerError {
  const { name } = parseConnectorInbox(inbox)
  return new BrokerError(
    'OVERLOADED',
    `Cannot queue a message: the backlog of connector "${name}" is full; retry later`,
  )
}
