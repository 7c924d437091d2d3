import { BrokerError } from '../../base/errors.ts'
import { within } from '../../base/time/clock.ts'
import { hlcToMs } from '../../base/time/hlc.ts'
import { type Message, remainingExpirySeconds } from '../../domain/message.ts'
import type { DeadLetter } from '../../inbox/index.ts'
import type {
  Backlog,
  Connector,
  ConnectorDeadLetter,
  ConnectorQueues,
  InboundMessage,
  PartitionQueue,
} from '../contract.ts'
import { clientEventTypes } from '../event-types.ts'
import { withRetainedResend } from '../mqtt/resend-retained.ts'
import { ClientEventFeed } from './client-events.ts'
import { addDeadLetter, requeue } from './dead-letters.ts'
import { InboundPublisher } from './inbound.ts'
import { InboxPartitionQueue } from './partition-queue.ts'
import { partitionKey, type QueueParts } from './parts.ts'
import { ensurePartition, removePartition } from './setup.ts'

/**
 * Stores the outgoing messages of connectors. A connector's messages are divided into partitions, and each partition
 * has a replicated queue like that of a persistent session. The router appends matching messages to these queues.
 */
export class InboxConnectorQueues implements ConnectorQueues {
  readonly #parts: QueueParts
  /**
   * One publisher per connector id, for the messages that the connector receives from its remote system. A publisher is
   * kept only while it has pending messages.
   */
  readonly #publishers = new Map<string, InboundPublisher>()
  /** The buffers of client events that are not yet stored in a connector's queue, by connector id. */
  readonly #eventFeeds = new Map<string, ClientEventFeed>()

  constructor(parts: QueueParts) {
    this.#parts = parts
  }

  async ensure(connector: Connector): Promise<void> {
    await Promise.all(partitionsOf(connector).map((partition) => ensurePartition(this.#parts, connector, partition)))
  }

  async remove(connector: Connector): Promise<void> {
    await Promise.all(partitionsOf(connector).map((partition) => removePartition(this.#parts, connector, partition)))
  }

  async open(connector: Connector, partition: number, lost: (error: Error) => void): Promise<PartitionQueue> {
    const { retain, hlc, clock } = this.#parts
    const queue = await InboxPartitionQueue.open(this.#parts, connector, partition, lost)
    const backlog = () => this.backlog(connector, partition)
    return withRetainedResend(queue, connector, partition, { retain, backlog, hlc, clock })
  }

  async backlog(connector: Connector, partition: number): Promise<Backlog> {
    const { inbox, clock } = this.#parts
    const stored = await inbox.connectors.backlog(partitionKey(connector, partition))
    const { messages = 0, bytes = 0, oldestTimestamp = null, dropped = 0 } = stored ?? {}
    const oldestAgeMs =
      oldestTimestamp === null ? null : Math.max(0, Math.round(clock.now() - hlcToMs(oldestTimestamp)))
    return { messages, bytes, oldestAgeMs, dropped }
  }

  publish(connector: Connector, message: InboundMessage, timestamp = 0): Promise<void> {
    const { id } = connector
    let publisher = this.#publishers.get(id)
    if (publisher === undefined) {
      publisher = new InboundPublisher(this.#parts, connector, () => this.#publishers.delete(id))
      this.#publishers.set(id, publisher)
    }
    return publisher.publish(message, timestamp)
  }

  addDeadLetter(connector: Connector, message: Message, letter: ConnectorDeadLetter): Promise<boolean> {
    return addDeadLetter(this.#parts, connector, message, letter)
  }

  async retryDeadLetter(connector: Connector, { sequence, message, failure }: DeadLetter): Promise<void> {
    const kind = failure.extension?.context as ConnectorDeadLetter['kind']
    if (kind === 'message' || kind === 'event') return await requeue(this.#parts, connector, message, kind === 'event')
    if (kind === 'inbound') {
      // The message keeps its timestamp, so it replaces no newer retained message, and it still expires.
      const { clock, events } = this.#parts
      if (remainingExpirySeconds(message, clock.now()) !== 0)
        return await this.publish(connector, message, message.timestamp)
      return events.drop('expired', connector.tenant, message.publisher, message.topic, message.qos)
    }
    const remedy = 'publish its payload yourself if you need it, and then delete it'
    throw new BrokerError(
      'INVALID_ARGUMENT',
      `Dead letter ${sequence} could not be converted to a local message: ${remedy}`,
    )
  }

  setConnectors(connectors: readonly Connector[]): void {
    const unwanted = new Map(this.#eventFeeds)
    for (const connector of connectors) {
      const { id, definition } = connector
      const types = clientEventTypes(definition.events?.types ?? [])
      if (types.length === 0) continue
      const feed = this.#eventFeeds.get(id) ?? new ClientEventFeed(this.#parts, connector)
      this.#eventFeeds.set(id, feed)
      unwanted.delete(id)
      feed.listen(types)
    }
    for (const [id, feed] of unwanted) {
      this.#eventFeeds.delete(id)
      void feed.stop()
    }
  }

  /**
   * Stores the client events that are still in memory, waiting at most `msMax`. Call it after the node's clients are
   * disconnected, and before its data plane stops.
   */
  async close(msMax = 2_000): Promise<void> {
    const stopped = Promise.all([...this.#eventFeeds.values()].map((feed) => feed.stop()))
    this.#eventFeeds.clear()
    await within(this.#parts.clock, msMax, stopped)
  }
}

function partitionsOf({ definition }: Connector): number[] {
  return Array.from({ length: definition.partitions }, (_, partition) => partition)
}
