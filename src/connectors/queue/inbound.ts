import { Fifo } from '../../base/collections/fifo.ts'
import { BrokerError } from '../../base/errors.ts'
import { connectorClientId, connectorInboxPrefix } from '../../domain/connector-inbox.ts'
import type { Message } from '../../domain/message.ts'
import { MessageOverQuota } from '../../domain/refusals.ts'
import { type Connector, type InboundMessage, InboundRefusal } from '../contract.ts'
import type { QueueParts } from './parts.ts'

/** A message that exceeds a tenant's rate quota is retried every `THROTTLE_MS`, for at most `THROTTLE_MS_MAX`. */
const THROTTLE_MS = 50
const THROTTLE_MS_MAX = 10_000

type Parts = Pick<QueueParts, 'router' | 'publisher' | 'hlc' | 'clock'>

interface Pending {
  message: Message
  /** The result of publishing the message: undefined while in flight, null on success, or the error. */
  outcome: Error | null | undefined
  resolve(): void
  reject(error: Error): void
}

/**
 * Publishes the messages of one connector without waiting for each, and settles their promises in call order. The
 * caller bounds the number of pending messages.
 *
 * INVALID_ARGUMENT is the only permanent failure, and affects only its own message. Any other failure is temporary and
 * also fails every message that is pending behind it, so that none is acknowledged before an earlier one is retried.
 */
export class InboundPublisher {
  readonly #parts: Parts
  readonly #connector: Connector
  readonly #ownQueues: string
  readonly #clientId: string
  readonly #onIdle: () => void
  readonly #pending = new Fifo<Pending>()
  /** The pending messages that wait for the tenant's rate quota. */
  readonly #throttled = new Fifo<Pending>()
  #throttledSinceMs: number | null = null
  /**
   * The temporary error with which publishing a message from the remote system failed. New messages fail with the same
   * error until no publish is pending, so that they cannot overtake the failed one.
   */
  #failure: Error | null = null
  /**
   * The last temporary error with which a publish was rejected. The messages that are pending behind that publish are
   * rejected with the same error.
   */
  #reported: Error | null = null

  /**
   * @param onIdle called when all of the connector's inbound messages have been handled, so that the owner can discard
   * this object
   */
  constructor(parts: Parts, connector: Connector, onIdle: () => void) {
    this.#parts = parts
    this.#connector = connector
    this.#ownQueues = connectorInboxPrefix(connector)
    this.#clientId = connectorClientId(connector.name)
    this.#onIdle = onIdle
  }

  /** @param timestamp that of a retried dead letter, or 0 for a new message */
  publish(
    { topic, payload, qos, retain, properties, expirySeconds }: InboundMessage,
    timestamp: number,
  ): Promise<void> {
    // Copy the payload and properties. They may be views into the connector's read buffer, and subscribers' queues keep
    // them after this call.
    const message: Message = {
      topic,
      payload: Buffer.from(payload),
      qos,
      retain,
      properties: properties.length === 0 ? properties : Buffer.from(properties),
      expirySeconds,
      timestamp,
      publisher: this.#clientId,
    }
    return new Promise((resolve, reject) => {
      const pending: Pending = { message, outcome: undefined, resolve, reject }
      this.#pending.push(pending)
      this.#throttled.push(pending)
      if (this.#throttled.length === 1) this.#routeThrottled()
    })
  }

  #routeThrottled(): void {
    while (this.#throttled.length > 0) {
      if (!this.#route(this.#throttled.peek()!)) {
        this.#parts.clock.after(THROTTLE_MS, () => this.#routeThrottled())
        return
      }
      this.#throttledSinceMs = null
      this.#throttled.shift()
    }
  }

  /**
   * Tries to publish one inbound message of the connector. Returns false if the tenant's rate quota is exceeded, so
   * that the message must wait.
   */
  #route(pending: Pending): boolean {
    const { router, publisher, hlc, clock } = this.#parts
    const { tenant } = this.#connector
    const { message } = pending
    try {
      if (this.#failure !== null) throw this.#failure
      publisher.admit('connector', tenant, message)
    } catch (error) {
      this.#throttledSinceMs ??= clock.monotonic()
      if (hasCode(error, 'QUOTA_EXCEEDED') && clock.monotonic() - this.#throttledSinceMs < THROTTLE_MS_MAX) return false
      this.#fail(pending, error as Error)
      // Reject in a microtask, because messages published right after this one must fail too, to keep their order.
      // After an immediate rejection, this object could be replaced as idle by one that does not know of the failure.
      queueMicrotask(() => this.#settle())
      return true
    }
    message.timestamp ||= hlc.next(clock.now())
    router.publish('connector', tenant, message, { ownQueues: this.#ownQueues }).then(
      () => {
        pending.outcome = null
        this.#settle()
      },
      (error: Error) => {
        this.#fail(pending, error)
        this.#settle()
      },
    )
    return true
  }

  #fail(pending: Pending, error: Error): void {
    // Retrying a message that is over a quota would block the ones behind it, and repeat it to the subscribers that have it.
    if (error instanceof MessageOverQuota || hasCode(error, 'INVALID_ARGUMENT')) {
      const { hlc, clock } = this.#parts
      pending.outcome = new InboundRefusal(error, pending.message.timestamp || hlc.next(clock.now()))
      return
    }
    // Report any other exceeded quota as a temporary failure, so that the connector retries the message instead of giving up
    // on it. An operator can raise the quota, and subscribers can free storage.
    pending.outcome = hasCode(error, 'QUOTA_EXCEEDED')
      ? new BrokerError('OVERLOADED', error.message, { cause: error })
      : error
    this.#failure ??= pending.outcome
  }

  #settle(): void {
    if (this.#pending.length === 0) return
    while (this.#pending.peek()?.outcome !== undefined) {
      const { outcome, resolve, reject } = this.#pending.shift()!
      if (outcome && !hasCode(outcome, 'INVALID_ARGUMENT')) this.#reported ??= outcome
      const error = this.#reported ?? outcome
      if (error) reject(error)
      else resolve()
    }
    if (this.#pending.length === 0) this.#onIdle()
  }
}

function hasCode(error: unknown, code: BrokerError['code']): boolean {
  return error instanceof BrokerError && error.code === code
}
