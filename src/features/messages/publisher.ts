import { isUtf8 } from 'node:buffer'
import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { HybridClock } from '../../base/time/hlc.ts'
import type { TenantId } from '../../domain/ids.ts'
import { type Message, setWithdrawal } from '../../domain/message.ts'
import { decodeForwarded, REASON, reasonName } from '../../mqtt/codec/index.ts'
import { packetBytes, type Router } from '../../mqtt/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import { CallerMemory, type Charge } from '../../rpc/access/caller-memory.ts'
import { FairPool, type Holder, remoteHolder, type Share } from '../../rpc/access/fair-pool.ts'
import type { Message as PublishedMessage } from '../../rpc/generated/message.ts'
import type { PublishResponse } from '../../rpc/generated/mqtt.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { quote, toMessage } from './dto.ts'

/** Maximum total size of pending API publishes. A quarter is reserved for operators. */
const WAITING_BYTES_MAX = 128 * 1024 * 1024
/** Estimated memory overhead per pending message. */
const MESSAGE_BYTES = 256
/** The memory of a pending message besides its content, with the promises and storage commands that wait for it. */
const PENDING_BYTES = 4096
/** An encoded user property besides its text: an identifier and two lengths. */
const PROPERTY_BYTES = 5
const REFUSAL = 'Cannot publish: too many messages are waiting to be persisted on this node; retry later'
/** How long a batch waits for memory. */
const BATCH_WAIT_MS = 5_000
/** The error of every message of a batch that has waited in vain. */
export const BATCH_TIMED_OUT = 'No message of the batch was published: this node has no memory for it; retry later'

type Caller = 'api' | 'connector'

/** One message or batch. */
interface PublishCall {
  share: Share
  charge: Charge
}

export interface PublisherParts {
  router: Router
  settings: SettingsSource
  hlc: HybridClock
  clock: Clock
  /** The node's packet size limit. The tenant's limit also applies. */
  packetBytesMax: number
  /** Default: unlimited. */
  memory?: CallerMemory
}

/**
 * Publishes messages on behalf of API callers, under the same tenant rules as an MQTT PUBLISH. A call resolves once the
 * message has been written to all the storage that needs it, such as session queues.
 */
export class ApiPublisher {
  readonly #parts: PublisherParts
  readonly #memory: CallerMemory
  readonly #waiting = new FairPool({
    capacity: WAITING_BYTES_MAX,
    reserve: WAITING_BYTES_MAX / 4,
    limitsOperators: true,
    refusal: REFUSAL,
  })
  /** The number of calls whose messages are being published. */
  #running = 0
  /** For each batch that waits for memory, oldest first: the function that tries to start it. */
  readonly #queued = new Set<() => void>()

  constructor(parts: PublisherParts) {
    this.#parts = parts
    this.#memory = parts.memory ?? new CallerMemory()
  }

  /**
   * @param byTenantToken whether the caller's token is restricted to the tenant, which excludes it from the reserve
   * @param withdrawEarlyMs see {@link Message.withdrawEarlyMs}
   */
  async publish(
    tenant: TenantId,
    given: PublishedMessage,
    byTenantToken = false,
    withdrawEarlyMs = 0,
  ): Promise<PublishResponse> {
    const call = this.#beginCall(remoteHolder(tenant, byTenantToken), [given])
    this.#running++
    try {
      return await this.#publish(tenant, given, withdrawEarlyMs)
    } finally {
      this.#finish(call)
    }
  }

  /**
   * Publishes messages in order, as one batch under the tenant's rate quotas. Each has its own outcome, but memory is
   * granted to all or none. Throws OVERLOADED if their content does not fit. The batch then waits for the memory that
   * publishing needs, and all messages fail with {@link BATCH_TIMED_OUT} if that takes too long.
   */
  publishAll(tenant: TenantId, given: readonly PublishedMessage[], byTenantToken: boolean): Promise<PublishResponse>[] {
    const call = this.#beginCall(remoteHolder(tenant, byTenantToken), given)
    const tryStart = (): Promise<PublishResponse>[] | null => {
      if (!this.#tryCharge(call.charge, (given.length - 1) * PENDING_BYTES)) return null
      const outcomes = this.#parts.router.asBatch(tenant, () => given.map((each) => this.#publish(tenant, each, 0)))
      this.#running++
      void Promise.allSettled(outcomes).then(() => this.#finish(call))
      return outcomes
    }
    const outcomes = tryStart()
    if (outcomes !== null) return outcomes
    const started = new Promise<Promise<PublishResponse>[]>((resolve, reject) => {
      const retry = (): void => {
        const outcomes = tryStart()
        if (outcomes === null) return
        this.#queued.delete(retry)
        cancelTimeout()
        resolve(outcomes)
      }
      const cancelTimeout = this.#parts.clock.after(BATCH_WAIT_MS, () => {
        this.#queued.delete(retry)
        release(call)
        reject(new BrokerError('OVERLOADED', BATCH_TIMED_OUT))
      })
      this.#queued.add(retry)
    })
    return given.map((_, index) => started.then((each) => each[index]!))
  }

  /** Charges the messages' content, and the publishing of one of them. Throws OVERLOADED if that does not fit. */
  #beginCall(holder: Holder, given: readonly PublishedMessage[]): PublishCall {
    const bytes = given.reduce((sum, each) => sum + MESSAGE_BYTES + contentBytesOf(each), 0)
    const call = { share: this.#waiting.take(holder, bytes), charge: this.#memory.open(holder) }
    if (this.#tryCharge(call.charge, bytes + PENDING_BYTES)) return call
    release(call)
    throw new BrokerError('OVERLOADED', REFUSAL)
  }

  /** A call may run alone without memory, which its own large request may have used up. */
  #tryCharge(charge: Charge, bytes: number): boolean {
    return charge.tryAdd(bytes) || this.#running === 0
  }

  #finish(call: PublishCall): void {
    release(call)
    this.#running--
    for (const retry of this.#queued) retry()
  }

  async #publish(tenant: TenantId, given: PublishedMessage, withdrawEarlyMs: number): Promise<PublishResponse> {
    const message = setWithdrawal(this.accept(tenant, given), withdrawEarlyMs)
    let note: string | null = null
    const diverted = (text: string): void => {
      note = text
    }
    const matched = await this.#parts.router.publish('api', tenant, message, { diverted })
    const reasonCode = matched === 0 ? REASON.NO_MATCHING_SUBSCRIBERS : REASON.SUCCESS
    return { reasonCode, reason: reasonName(reasonCode), note }
  }

  /**
   * Builds a {@link Message} from an API request, and counts it against the tenant's rate quotas. Throws if an MQTT
   * client of that tenant would not be allowed to publish it now.
   */
  accept(tenant: TenantId, given: PublishedMessage): Message {
    const { hlc, clock } = this.#parts
    const topic = this.#checkTopic('api', tenant, given)
    const message = toMessage(given, hlc.next(clock.now()))
    message.topic = topic
    this.#charge('api', tenant, message, given.payloadFormatIndicator === 1)
    return message
  }

  /**
   * Checks that the tenant may publish an existing {@link Message}, and counts it against the tenant's rate quotas. To
   * build the message as well, use {@link accept}.
   */
  admit(origin: Caller, tenant: TenantId, message: Message): void {
    message.topic = this.#checkTopic(origin, tenant, message)
    const { properties } = message
    this.#charge(
      origin,
      tenant,
      message,
      properties.length > 0 && decodeForwarded(properties).payloadFormatIndicator === 1,
    )
  }

  /**
   * Validates the topic and returns the router's cached copy of its name. Throws if clients may not publish to the
   * topic.
   */
  #checkTopic(origin: Caller, tenant: TenantId, given: { topic: string }): string {
    const { router, settings } = this.#parts
    const topic = Buffer.from(given.topic)
    const slot = router.topics.find(tenant, topic, 0, topic.length)
    if (typeof slot === 'number') {
      const rule = "a topic must not be empty, contain + or #, or exceed the tenant's topic limits"
      throw new PublishRejected(REASON.TOPIC_NAME_INVALID, given, rule)
    }
    if (slot.hasControlCharacters && settings.of(tenant).rejectControlCharacters) {
      const rule = 'the topic contains a control character or a non-character, and "rejectControlCharacters" is on'
      throw new PublishRejected(REASON.TOPIC_NAME_INVALID, given, rule)
    }
    // A caller has no permissions that depend on QoS or RETAIN.
    const sent = { topic: slot.entry.topic, qos: 0, retain: false } as const
    if (router.authorize(origin, tenant, sent, null) !== true)
      throw new PublishRejected(REASON.NOT_AUTHORIZED, given, 'the topic is reserved for the broker')
    return slot.entry.topic
  }

  #charge(origin: Caller, tenant: TenantId, message: Message, isText: boolean): void {
    const { router, settings } = this.#parts
    this.#check(settings.of(tenant), message, packetBytes(message), isText)
    // These origins never wait for a rate, so the callback runs synchronously.
    router.admit(origin, tenant, message, (error) => {
      if (error) throw new BrokerError('QUOTA_EXCEEDED', `Cannot publish to ${quote(message.topic)}: ${error.message}`)
    })
  }

  #check(settings: TenantSettings, message: Message, bytes: number, isText: boolean): void {
    const { maximumQos, retainEnabled, payloadFormatValidation } = settings
    if (message.qos > maximumQos) {
      throw new PublishRejected(REASON.QOS_NOT_SUPPORTED, message, `the tenant's maximum QoS is ${maximumQos}`)
    }
    if (message.retain && !retainEnabled) {
      throw new PublishRejected(REASON.RETAIN_NOT_SUPPORTED, message, 'the tenant has "retainEnabled" off')
    }
    const bytesMax = Math.min(settings.packetBytesMax, this.#parts.packetBytesMax)
    if (bytes > bytesMax) {
      throw new PublishRejected(
        REASON.PACKET_TOO_LARGE,
        message,
        `the packet would be ${bytes} bytes, but the limit is ${bytesMax}`,
      )
    }
    if (!isText || !payloadFormatValidation || isUtf8(message.payload)) return
    throw new PublishRejected(
      REASON.PAYLOAD_FORMAT_INVALID,
      message,
      '"payloadFormatIndicator" is 1, but the payload is not valid UTF-8',
    )
  }
}

function release({ share, charge }: PublishCall): void {
  share.release()
  charge.release()
}

function contentBytesOf(given: PublishedMessage): number {
  let bytes = given.topic.length + given.payload.length
  for (const part of [given.contentType, given.responseTopic, given.correlationData]) bytes += part?.length ?? 0
  for (const { name, value } of given.userProperties) bytes += PROPERTY_BYTES + name.length + value.length
  return bytes
}

/** A rejected publish, with the reason code that an MQTT client would get for the same message. */
class PublishRejected extends BrokerError {
  readonly #reasonCode: number

  constructor(reasonCode: number, { topic }: { topic: string }, why: string) {
    super('INVALID_ARGUMENT', `Cannot publish to ${quote(topic)}: ${reasonName(reasonCode)}; ${why}`)
    this.#reasonCode = reasonCode
  }

  override get reasonCode(): number {
    return this.#reasonCode
  }
}
