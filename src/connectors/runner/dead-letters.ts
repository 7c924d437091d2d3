import { isUtf8 } from 'node:buffer'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { backoffMs } from '../../base/scheduling/backoff.ts'
import { type Clock, type Random, within } from '../../base/time/clock.ts'
import type { DropReason } from '../../events/index.ts'
import { connectorClientId, DEAD_LETTER_CONNECTOR } from '../../model/connector-inbox.ts'
import { type Message, NO_EXPIRY } from '../../model/message.ts'
import { cutToFit, encodeDisallowed } from '../../model/topic.ts'
import { decodeForwarded, encodeForwarded, REASON } from '../../mqtt/codec/index.ts'
import type { Connector, ConnectorQueues, InboundMessage, PartitionQueue } from '../contract.ts'
import { maskSecrets } from '../definition.ts'
import type { StatusRecorder } from './status.ts'

/** The prefix of the user properties that describe a dead letter. */
const PREFIX = 'dead-letter-'
const ORIGINAL_TOPIC = `${PREFIX}topic`
const REASON_LENGTH_MAX = 1_000
const LOGGED_TOPIC_LENGTH_MAX = 1_000
/**
 * How long a dead letter waits for a quota or a full queue. Without a limit, two full connectors that carry each other's
 * dead letters would wait for each other permanently.
 */
const OVERLOADED_MS_MAX = 300_000

/**
 * Returns the topic for a connector's undeliverable messages. The default starts with `$`, so that another connector's
 * filter `#` does not match it.
 */
export function deadLetterTopic({ name, definition }: Connector): string {
  return encodeDisallowed(definition.deadLetterTopic ?? `$dead-letter/${name}`)
}

export interface DeadLetterOptions {
  connector: Connector
  queues: Pick<ConnectorQueues, 'publish'>
  clock: Clock
  random: Random
  status: StatusRecorder
}

/** Publishes dead letters: reports of messages that a connector's destination has rejected permanently. */
export class DeadLetters {
  readonly #options: DeadLetterOptions
  readonly #queue: Pick<PartitionQueue, 'reportDropped'>
  /**
   * Cancels the waits between attempts to publish a dead letter (the report of an undeliverable message). The set has
   * one function for each current wait.
   */
  readonly #waits = new Set<() => void>()
  #isClosed = false

  constructor(options: DeadLetterOptions, queue: Pick<PartitionQueue, 'reportDropped'>) {
    this.#options = options
    this.#queue = queue
  }

  /**
   * Publishes a dead letter for a rejected message, and retries temporary failures. If that is impossible, counts the
   * message as dropped. Resolves once the message may be removed from its queue, or after `close`. Never rejects.
   * @param detail text that may quote the payload. It is added to the dead letter's reason, and never logged.
   */
  async add(message: Message, reason: string, detail?: string): Promise<void> {
    const { connector, queues, clock, random, status } = this.#options
    const topic = deadLetterTopic(connector)
    const fields = { topic: message.topic.slice(0, LOGGED_TOPIC_LENGTH_MAX), deadLetterTopic: topic }
    const fullReason = detail ? `${reason}: ${detail}` : reason
    const startMs = clock.monotonic()
    for (let attempt = 1; !this.#isClosed; attempt++) {
      let letter: InboundMessage | null = null
      try {
        letter = deadLetterOf(connector, message, maskSecrets(connector.definition, fullReason))
        if (letter === null) {
          this.#queue.reportDropped(message, 'undeliverable')
          return status.warn('Connector dead letter rejected: dropping it', reason, fields)
        }
        await queues.publish(connector, letter)
        status.current.deadLetters++
        return status.warn('Connector message rejected: publishing it as a dead letter', reason, fields)
      } catch (error) {
        if (this.#isClosed) return
        const problem = `Cannot publish a dead letter to ${topic}: ${errorMessage(error)}`
        const dropReason = letter === null ? 'undeliverable' : dropReasonOf(error, clock.monotonic() - startMs)
        if (dropReason !== null) {
          this.#queue.reportDropped(message, dropReason)
          const cause = maskSecrets(connector.definition, reason).slice(0, REASON_LENGTH_MAX)
          return status.warn('Cannot publish connector dead letter: dropping it', problem, { ...fields, cause })
        }
        status.warn('Cannot publish connector dead letter: retrying', problem, fields)
      }
      const { delayMsMin, delayMsMax } = connector.definition.retry
      await this.#wait(Math.ceil(backoffMs(attempt, delayMsMin, delayMsMax, random)))
    }
  }

  close(): void {
    this.#isClosed = true
    for (const end of this.#waits) end()
  }

  async #wait(delayMs: number): Promise<void> {
    let end = (): void => {}
    const closed = new Promise<void>((resolve) => this.#waits.add((end = resolve)))
    await within(this.#options.clock, delayMs, closed)
    this.#waits.delete(end)
  }
}

/** Returns why a dead letter that has failed for `elapsedMs` must be dropped, or null if it must be retried. */
function dropReasonOf(error: unknown, elapsedMs: number): DropReason | null {
  if (!(error instanceof BrokerError)) return null
  if (error.code === 'OVERLOADED') return elapsedMs >= OVERLOADED_MS_MAX ? 'overload' : null
  if (error.code !== 'INVALID_ARGUMENT' && error.code !== 'NOT_AUTHORIZED') return null
  return error.reasonCode === REASON.PACKET_TOO_LARGE ? 'too-large' : 'undeliverable'
}

/**
 * Builds the dead letter that reports an undeliverable message. Returns null if the message is already a dead letter,
 * so that two connectors cannot pass it back and forth. A dead letter that was republished to its original topic counts
 * as a new message, unless a rule did that. Rules keep the publisher, which is the connector that made the dead letter.
 */
function deadLetterOf(connector: Connector, message: Message, reason: string): InboundMessage | null {
  const properties = decodeForwarded(message.properties)
  const existing = properties.userProperties ?? []
  const topic = cutToFit(encodeDisallowed(message.topic))
  for (const [name, value] of existing) {
    if (name === ORIGINAL_TOPIC && value !== topic && value !== message.topic) return null
    if (name === DEAD_LETTER_CONNECTOR && connectorClientId(value) === message.publisher) return null
  }
  // A false Payload Format Indicator would get the dead letter refused too.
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
