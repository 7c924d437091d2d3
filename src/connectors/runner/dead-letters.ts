import type { Clock, Random } from '../../base/clock.ts'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { type Message, NO_EXPIRY } from '../../base/message.ts'
import { decodeForwarded, encodeForwarded } from '../../mqtt/codec/index.ts'
import type { Connector, ConnectorQueues, InboundMessage } from '../contract.ts'
import { retryDelayMs } from './backoff.ts'
import type { StatusRecorder } from './status.ts'

/** The prefix of the user properties that describe a dead letter. */
const PREFIX = 'dead-letter-'
const ORIGINAL_TOPIC = `${PREFIX}topic`
const REASON_LENGTH_MAX = 1_000

/**
 * Returns the topic for a connector's undeliverable messages. The default starts with `$`, so that another connector's
 * filter `#` does not match it.
 */
export function deadLetterTopic({ name, definition }: Connector): string {
  return definition.deadLetterTopic ?? `$dead-letter/${name}`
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
  /**
   * Cancels the waits between attempts to publish a dead letter (the report of an undeliverable message). The set has
   * one function for each current wait.
   */
  readonly #waits = new Set<() => void>()
  #isClosed = false

  constructor(options: DeadLetterOptions) {
    this.#options = options
  }

  /**
   * Publishes a report (dead letter) about a message that the connector's destination has rejected, and retries
   * temporary failures. Resolves once the rejected message may be removed from the connector's queue, or after `close`.
   */
  async add(message: Message, reason: string): Promise<void> {
    const { connector, random, status } = this.#options
    const letter = deadLetterOf(connector, message, reason)
    const fields = { topic: message.topic, deadLetterTopic: deadLetterTopic(connector) }
    status.current.deadLetters++
    if (letter === null) return status.warn('Connector dead letter rejected: dropping it', reason, fields)
    status.warn('Connector message rejected: publishing it as a dead letter', reason, fields)
    for (let attempt = 1; !this.#isClosed; attempt++) {
      if ((await this.#publish(letter)) || this.#isClosed) return
      await this.#wait(retryDelayMs(connector.definition.retry, attempt, random))
    }
  }

  close(): void {
    this.#isClosed = true
    for (const end of this.#waits) end()
  }

  /**
   * Tries once to publish the report of an undeliverable message (a dead letter). Returns false if the attempt must be
   * repeated.
   */
  async #publish(letter: InboundMessage): Promise<boolean> {
    const { connector, queues, status } = this.#options
    try {
      await queues.publish(connector, letter)
      return true
    } catch (error) {
      const action = isPermanent(error) ? 'dropping it' : 'retrying'
      const problem = `Cannot publish a dead letter to ${letter.topic}: ${errorMessage(error)}`
      if (!this.#isClosed) status.warn(`Cannot publish connector dead letter: ${action}`, problem)
      return isPermanent(error)
    }
  }

  #wait(delayMs: number): Promise<void> {
    return new Promise((resolve) => {
      const end = (): void => {
        cancel()
        this.#waits.delete(end)
        resolve()
      }
      const cancel = this.#options.clock.after(delayMs, end)
      this.#waits.add(end)
    })
  }
}

/**
 * True if retrying a failed publish cannot succeed. QUOTA_EXCEEDED is worth retrying, because a subscriber's full queue
 * can drain.
 */
function isPermanent(error: unknown): boolean {
  return error instanceof BrokerError && (error.code === 'INVALID_ARGUMENT' || error.code === 'NOT_AUTHORIZED')
}

/**
 * Builds the dead letter that reports an undeliverable message. Returns null if the message is already a dead letter,
 * so that two connectors cannot pass it back and forth. A dead letter that was republished to its original topic counts
 * as a new message.
 */
function deadLetterOf(connector: Connector, message: Message, reason: string): InboundMessage | null {
  const properties = decodeForwarded(message.properties)
  const existing = properties.userProperties ?? []
  if (existing.some(([name, value]) => name === ORIGINAL_TOPIC && value !== message.topic)) return null
  const userProperties: [string, string][] = [
    ...existing.filter(([name]) => !name.startsWith(PREFIX)),
    [`${PREFIX}connector`, connector.name],
    [ORIGINAL_TOPIC, message.topic],
    [`${PREFIX}client-id`, message.publisher],
    [`${PREFIX}reason`, reason.slice(0, REASON_LENGTH_MAX).replace(/[\p{Cc}\p{Cs}]/gu, ' ')],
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
