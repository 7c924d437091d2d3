/** Appends this node's client events to the queues of the connectors that ask for them. */
import { unpooled } from '../../base/bytes/unpooled.ts'
import { randomName, sleep } from '../../base/time/clock.ts'
import { partitionOf } from '../../domain/connector-inbox.ts'
import type { InboxId } from '../../domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../domain/message.ts'
import type { EventType } from '../../events/index.ts'
import { type InboxKey, type InsertTarget, ownerNameOf } from '../../inbox/index.ts'
import type { BrokerEvent } from '../../plugin/contract.ts'
import type { Connector } from '../contract.ts'
import { encodeEvent } from '../envelope.ts'
import { partitionKey, type QueueParts } from './parts.ts'

/**
 * Limits on the number and size of client events that this node buffers for one connector. Further events are dropped.
 */
const WAITING_MAX = 10_000
const WAITING_BYTES_MAX = 8 * 1024 * 1024
/** Maximum number of client events that are written to one connector queue concurrently. */
const BATCH_MAX = 256
const RETRY_MS = 500

type Parts = Pick<QueueParts, 'inbox' | 'events' | 'hlc' | 'clock' | 'random'>

/** Buffers this node's client events for one connector, and writes them to the connector's queues. */
export class ClientEventFeed {
  readonly #parts: Parts
  readonly #connector: Connector
  /**
   * The publisher id under which the client events are written. A queue uses it to detect and drop an event that a
   * retry writes twice.
   */
  readonly #publisher: InboxId
  /**
   * The client events that wait to be written to the connector's queues, oldest first. The key is the partition number,
   * which identifies one of those queues.
   */
  readonly #waiting = new Map<number, { number: number; message: Message }[]>()
  readonly #writers = new Set<Promise<void>>()
  #count = 0
  #bytes = 0
  #numbers = 0
  #types = ''
  #unlisten = () => {}
  #isStopped = false

  constructor(parts: Parts, connector: Connector) {
    this.#parts = parts
    this.#connector = connector
    this.#publisher = `\u0001${randomName(parts.random, 20)}` as InboxId
  }

  listen(types: readonly EventType[]): void {
    if (types.join() === this.#types) return
    this.#types = types.join()
    this.#unlisten()
    const name = `connector ${this.#connector.name}`
    this.#unlisten = this.#parts.events.add({ name, types, report: (event) => this.#add(event) })
  }

  /**
   * Stops collecting client events, and resolves once the buffered ones are stored. If a write fails, the remaining
   * events for that queue are dropped.
   */
  async stop(): Promise<void> {
    this.#unlisten()
    this.#isStopped = true
    await Promise.all(this.#writers)
  }

  #add(event: BrokerEvent): void {
    const { tenant, definition } = this.#connector
    if (event.tenant !== tenant) return
    const { hlc, clock } = this.#parts
    const partition = partitionOf(event.clientId, definition.partitions)
    const payload = unpooled(encodeEvent(event))
    if (this.#count >= WAITING_MAX || this.#bytes + payload.length > WAITING_BYTES_MAX)
      return this.#drop('overload', partitionKey(this.#connector, partition), event.type)
    const message: Message = {
      topic: event.type,
      payload,
      qos: 1,
      retain: false,
      properties: NO_BYTES,
      expirySeconds: NO_EXPIRY,
      timestamp: hlc.next(clock.now()),
      publisher: event.clientId,
    }
    this.#count++
    this.#bytes += payload.length
    const numbered = { number: ++this.#numbers, message }
    const waiting = this.#waiting.get(partition)
    if (waiting !== undefined) return void waiting.push(numbered)
    this.#waiting.set(partition, [numbered])
    const writer: Promise<void> = this.#write(partition).then(() => void this.#writers.delete(writer))
    this.#writers.add(writer)
  }

  /**
   * Writes the buffered client events to the queue of one connector partition, in batches. After a failure, it retries
   * from the first event that was not stored.
   */
  async #write(partition: number): Promise<void> {
    const key = partitionKey(this.#connector, partition)
    const waiting = this.#waiting.get(partition)!
    while (waiting.length > 0) {
      const floor = waiting[0]!.number
      const batch = waiting.slice(0, BATCH_MAX)
      const stored = await Promise.all(batch.map(({ number, message }) => this.#insert(key, message, number, floor)))
      const failedAt = stored.indexOf(false)
      this.#forget(waiting.splice(0, failedAt < 0 ? batch.length : failedAt))
      if (failedAt < 0) continue
      if (this.#isStopped) break
      await sleep(this.#parts.clock, RETRY_MS)
    }
    for (const { message } of waiting) this.#drop('unavailable', key, message.topic)
    this.#forget(waiting)
    this.#waiting.delete(partition)
  }

  /** Appends one client event to a connector's queue. Resolves to false if that must be retried. */
  #insert(key: InboxKey, message: Message, number: number, floor: number): Promise<boolean> {
    const { inbox } = this.#parts
    if (inbox.fullQueues.has(key)) return Promise.resolve(false)
    // In a connector's queue, `standing: true` means that the entry is a client event, not a published message. The
    // flag is free for this use because only session queues need it to mark retained messages.
    const target: InsertTarget = {
      inbox: key.inbox,
      incarnation: 0,
      qos: 1,
      retain: false,
      standing: true,
      subscriptionIds: [],
    }
    const dedup = { publisher: this.#publisher, number, floor }
    return new Promise((resolve) => {
      inbox.insert(key.tenant, { message, targets: [target], dedup }, (_error, results) => {
        const result = results?.[0]
        if (result === 'full') inbox.fullQueues.add(key)
        else if (result === 'dropped') this.#drop('queue-full', key, message.topic)
        resolve(result === 'ok' || result === 'repeated' || result === 'dropped')
      })
    })
  }

  #forget(events: readonly { message: Message }[]): void {
    this.#count -= events.length
    for (const { message } of events) this.#bytes -= message.payload.length
  }

  #drop(reason: 'overload' | 'unavailable' | 'queue-full', { tenant, inbox }: InboxKey, type: string): void {
    this.#parts.events.drop(reason, tenant, ownerNameOf(inbox), type, 1)
  }
}
