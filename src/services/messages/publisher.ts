import { isUtf8 } from 'node:buffer'
import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { HybridClock } from '../../base/time/hlc.ts'
import type { TenantId } from '../../model/ids.ts'
import { type Message, setWithdrawal } from '../../model/message.ts'
import { decodeForwarded, REASON, reasonName } from '../../mqtt/codec/index.ts'
import { packetBytes, type Router } from '../../mqtt/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import { CallerMemory, type Charge } from '../../rpc/access/caller-memory.ts'
import { FairPool, type Holder, remoteHolder } from '../../rpc/access/fair-pool.ts'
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
const REFUSAL = 'Cannot publish: too many messages are waiting to be persisted on this node; retry later'

type Caller = 'api' | 'connector'

/** One message or batch. */
interface PublishCall {
  tenant: TenantId
  holder: Holder
  charge: Charge
  /** True if no other call was pending. It then needs no memory, which its own large request may have used up. */
  isAlone: boolean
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

  constructor(parts: PublisherParts) {
    this.#parts = parts
    this.#memory = parts.memory ?? new CallerMemory()
  }

  /**
   * @param byTenantToken whether the caller's token is restricted to the tenant, which excludes it from the reserve
   * @param withdrawEarlyMs see {@link Message.withdrawEarlyMs}
   */
  publish(
    tenant: TenantId,
    given: PublishedMessage,
    byTenantToken = false,
    withdrawEarlyMs = 0,
  ): Promise<PublishResponse> {
    return this.#publish(this.#beginCall(tenant, byTenantToken), given, withdrawEarlyMs)
  }

  /** Publishes messages in order, as one batch under the tenant's rate quotas. Each has its own outcome. */
  publishAll(tenant: TenantId, given: readonly PublishedMessage[], byTenantToken: boolean): Promise<PublishResponse>[] {
    const call = this.#beginCall(tenant, byTenantToken)
    return this.#parts.router.asBatch(tenant, () => given.map((each) => this.#publish(call, each, 0)))
  }

  #beginCall(tenant: TenantId, byTenantToken: boolean): PublishCall {
    const holder = remoteHolder(tenant, byTenantToken)
    return { tenant, holder, charge: this.#memory.open(holder), isAlone: this.#waiting.used === 0 }
  }

  async #publish(call: PublishCall, given: PublishedMessage, withdrawEarlyMs: number): Promise<PublishResponse> {
    const { tenant, holder, charge, isAlone } = call
    const message = setWithdrawal(this.accept(tenant, given), withdrawEarlyMs)
    const bytes = message.payload.length + message.properties.length
    const share = this.#waiting.take(holder, bytes + MESSAGE_BYTES)
    const isCharged = charge.tryAdd(bytes + PENDING_BYTES)
    try {
      if (!isCharged && !isAlone) throw new BrokerError('OVERLOADED', REFUSAL)
      const matched = await this.#parts.router.publish('api', tenant, message)
      return matched === 0 ? NO_SUBSCRIBERS : SUCCESS
    } finally {
      share.release()
      if (isCharged) charge.add(-bytes - PENDING_BYTES)
    }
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

const SUCCESS: PublishResponse = { reasonCode: REASON.SUCCESS, reason: reasonName(REASON.SUCCESS) }
const NO_SUBSCRIBERS: PublishResponse = {
  reasonCode: REASON.NO_MATCHING_SUBSCRIBERS,
  reason: reasonName(REASON.NO_MATCHING_SUBSCRIBERS),
}
