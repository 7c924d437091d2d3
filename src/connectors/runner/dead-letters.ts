import { isUtf8 } from 'node:buffer'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { backoffMs } from '../../base/scheduling/backoff.ts'
import { type Clock, type Random, within } from '../../base/time/clock.ts'
import { connectorClientId, DEAD_LETTER_CONNECTOR } from '../../domain/connector-inbox.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../domain/message.ts'
import { cutToFit, encodeDisallowed } from '../../domain/topic.ts'
import { decodeForwarded, encodeForwarded } from '../../mqtt/codec/index.ts'
import type { Connector, ConnectorDeadLetter, ConnectorQueues, InboundMessage, PartitionQueue } from '../contract.ts'
import { maskSecrets } from '../definition.ts'
import type { StatusRecorder } from './status.ts'

/** The prefix of the user properties that describe a dead letter. */
const PREFIX = 'dead-letter-'
const ORIGINAL_TOPIC = `${PREFIX}topic`
const REASON_LENGTH_MAX = 1_000
const LOGGED_TOPIC_LENGTH_MAX = 1_000
/** The topic of an inbound dead letter is cut to this many characters if it does not fit into an MQTT string. */
const CUT_TOPIC_LENGTH = 16_000
/** An inbound dead letter is stored without its content above this size, which is the most that a backup takes. */
const CONTENT_BYTES_MAX = 16 * 1024 * 1024

/**
 * Returns the topic that is notified of dead letters. The default starts with `$`, so that another connector's
 * filter `#` does not match it.
 */
export function deadLetterTopic({ name, definition }: Connector): string {
  return encodeDisallowed(definition.deadLetterTopic ?? `$dead-letter/${name}`)
}

export interface DeadLetterOptions {
  connector: Connector
  queues: Pick<ConnectorQueues, 'publish' | 'addDeadLetter'>
  clock: Clock
  random: Random
  status: StatusRecorder
}

/** Stores the messages that a connector cannot deliver as dead letters, and notifies its dead-letter topic of each. */
export class DeadLetters {
  readonly #options: DeadLetterOptions
  readonly #queue: Pick<PartitionQueue, 'reportDropped'>
  /** Has one function for each dead letter that waits for its next attempt, which ends the wait. */
  readonly #waits = new Set<() => void>()
  #isClosed = false

  constructor(options: DeadLetterOptions, queue: Pick<PartitionQueue, 'reportDropped'>) {
    this.#options = options
    this.#queue = queue
  }

  /** Stores a dead letter, and retries until that succeeds. Resolves then, or after `close`. Never rejects. */
  async add(message: Message, given: ConnectorDeadLetter): Promise<void> {
    const { connector, queues, random, status } = this.#options
    const { definition } = connector
    const detail = given.detail && maskSecrets(definition, given.detail)
    const letter = { ...given, cause: maskSecrets(definition, given.cause), detail }
    const fields = { topic: message.topic.slice(0, LOGGED_TOPIC_LENGTH_MAX) }
    for (let attempt = 1; !this.#isClosed; attempt++) {
      try {
        const isStored = await queues.addDeadLetter(connector, message, letter)
        if (isStored) {
          status.current.deadLetters++
          status.warn('Connector message rejected: stored as a dead letter', letter.cause, fields)
        }
        return await this.#notify(message, letter, isStored)
      } catch (error) {
        if (this.#isClosed) return
        const problem = `Cannot store a dead letter: ${errorMessage(error)}`
        status.warn('Cannot store connector dead letter: retrying', problem, fields)
      }
      const { delayMsMin, delayMsMax } = definition.retry
      await this.#wait(Math.ceil(backoffMs(attempt, delayMsMin, delayMsMax, random)))
    }
  }

  /** Like {@link add}, for a message from the remote system. Its topic may be invalid, and it may have any size. A `timestamp` of 0 means now. */
  addInbound(
    inbound: InboundMessage,
    cause: string,
    kind: 'inbound' | 'unconverted',
    timestamp: number,
  ): Promise<void> {
    const message = { ...inbound, publisher: connectorClientId(this.#options.connector.name), timestamp }
    const letter = { cause, kind }
    if (cutToFit(message.topic) !== message.topic) {
      message.topic = message.topic.slice(0, CUT_TOPIC_LENGTH).toWellFormed()
      letter.kind = 'unconverted'
    }
    const bytes = message.payload.length + message.properties.length
    if (bytes > CONTENT_BYTES_MAX) {
      const keepsPayload = message.payload.length <= CONTENT_BYTES_MAX
      if (!keepsPayload) {
        this.#queue.reportDropped(message, 'too-large')
        message.payload = NO_BYTES
      }
      message.properties = NO_BYTES
      letter.cause = `${cause}. Its ${keepsPayload ? 'properties' : `${bytes} bytes`} are not kept`
      letter.kind = 'unconverted'
    }
    return this.add(message, letter)
  }

  close(): void {
    this.#isClosed = true
    for (const end of this.#waits) end()
  }

  /**
   * Publishes to the dead-letter topic. While the feature gate keeps dead letters from being stored, nothing else remains of
   * the message. A temporary failure is then thrown, and a permanent one counts as a drop.
   */
  async #notify(message: Message, { cause, detail }: ConnectorDeadLetter, isStored: boolean): Promise<void> {
    const { connector, queues, status } = this.#options
    const fields = {
      topic: message.topic.slice(0, LOGGED_TOPIC_LENGTH_MAX),
      deadLetterTopic: deadLetterTopic(connector),
    }
    try {
      const notification = notificationOf(connector, message, detail ? `${cause}: ${detail}` : cause)
      if (notification !== null) await queues.publish(connector, notification)
      if (isStored) return
      if (notification === null) throw new BrokerError('INVALID_ARGUMENT', 'The message is a dead letter already')
      status.current.deadLetters++
      status.warn('Connector message rejected: publishing it as a dead letter', cause, fields)
    } catch (error) {
      const isPermanent = error instanceof BrokerError && ['INVALID_ARGUMENT', 'NOT_AUTHORIZED'].includes(error.code)
      if (!isStored && !isPermanent) throw error
      if (!isStored) this.#queue.reportDropped(message, 'undeliverable')
      const problem = `${cause}. Cannot publish that to ${fields.deadLetterTopic}: ${errorMessage(error)}`
      status.warn('Cannot publish to the dead-letter topic of a connector', problem, { ...fields, isStored })
    }
  }

  async #wait(delayMs: number): Promise<void> {
    const { promise: closed, resolve: end } = Promise.withResolvers<void>()
    this.#waits.add(end)
    await within(this.#options.clock, delayMs, closed)
    this.#waits.delete(end)
  }
}

/**
 * Builds the notification of a dead letter. Returns null if the message is such a notification itself, so that two
 * connectors cannot pass it back and forth. One that was republished to its original topic counts as a new message,
 * unless a rule did that. Rules keep the publisher, which is the connector that made the notification.
 */
function notificationOf(connector: Connector, message: Message, reason: string): InboundMessage | null {
  const properties = decodeForwarded(message.properties)
  const existing = properties.userProperties ?? []
  const topic = cutToFit(encodeDisallowed(message.topic))
  for (const [name, value] of existing) {
    if (name === ORIGINAL_TOPIC && value !== topic && value !== message.topic) return null
    if (name === DEAD_LETTER_CONNECTOR && connectorClientId(value) === message.publisher) return null
  }
  // A false Payload Format Indicator would get the notification refused too.
  if (properties.payloadFormatIndicator === 1 && !isUtf8(message.payload)) delete properties.payloadFormatIndicator
  const userProperties: [string, string][] = [
    ...existing.filter(([name]) => !name.startsWith(PREFIX)),
    [DEAD_LETTER_CONNECTOR, connector.name],
    [ORIGINAL_TOPIC, topic],
    [`${PREFIX}client-id`, cutToFit(encodeDisallowed(message.publisher))],
    [`${PREFIX}reason`, reason.slice(0, REASON_LENGTH_MAX).replace(/[\p{Cc}\p{Cs}\p{Noncharacter_Code_Point}]/gu, ' ')],
  ]
  return {
    topic: deadLetterTopic(connector),
    payload: message.payload,
    qos: 1,
    retain: false,
    properties: encodeForwarded({ ...properties, userProperties }),
    expirySeconds: NO_EXPIRY,
  }
}
