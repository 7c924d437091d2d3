import { isUtf8 } from 'node:buffer'
import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { HybridClock } from '../../base/hlc.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Message } from '../../base/message.ts'
import { PublishOut, publishSize, REASON, reasonName } from '../../mqtt/codec/index.ts'
import type { Router, TenantTraffic } from '../../mqtt/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import type { QuotaBook, RateName, SettingsSource } from '../../tenant/index.ts'
import { type GivenMessage, quote, toMessage } from './dto.ts'

/** What is published over HTTP and not answered yet: of more, callers are asked to come again. */
const WAITING_BYTES_MAX = 64 * 1024 * 1024
/** What a message costs beside its bytes. */
const MESSAGE_BYTES = 256

/** The rates that would slow a client, by what a message needs. */
const ANY: readonly RateName[] = ['inboundMessagesPerSecond', 'inboundBytesPerSecond', 'persistentFanoutBytesPerSecond']
const RETAINING: readonly RateName[] = ['retainSetsPerSecond', 'retainSetBytesPerSecond']

export interface PublisherParts {
  router: Router
  settings: SettingsSource
  traffic: TenantTraffic
  quotas: QuotaBook
  hlc: HybridClock
  clock: Clock
  /** The node's own limit; the tenant's counts too. */
  packetBytesMax: number
}

/** What a publisher is told, in the words of a PUBACK. */
export interface Published {
  /** 0, or 16 where nobody has subscribed. */
  reasonCode: number
  reason: string
}

/** One of a batch: published, or why not. */
export type Outcome = Published & { error?: string; code?: string }

/**
 * Publishes for callers that are no clients: with the tenant's rules for a PUBLISH, and answered when it is stored wherever
 * it must be.
 */
export class Publisher {
  readonly #parts: PublisherParts
  #waitingBytes = 0

  constructor(parts: PublisherParts) {
    this.#parts = parts
  }

  /** @param payload as it came; null: it is in `given` */
  async publish(tenant: TenantId, given: GivenMessage, payload: Uint8Array | null = null): Promise<Published> {
    const message = this.accept(tenant, given, payload)
    const bytes = message.payload.length + message.properties.length + MESSAGE_BYTES
    if (this.#waitingBytes + bytes > WAITING_BYTES_MAX) {
      throw new BrokerError(
        'OVERLOADED',
        'Cannot publish: too much waits to be stored on this node; send it again later',
      )
    }
    this.#waitingBytes += bytes
    try {
      const matched = await this.#parts.router.publishMessage(tenant, message)
      return matched === 0 ? NOBODY : SUCCESS
    } finally {
      this.#waitingBytes -= bytes
    }
  }

  /** In their order; one that fails keeps none of the others back. */
  publishAll(tenant: TenantId, messages: readonly GivenMessage[]): Promise<Outcome[]> {
    return Promise.all(messages.map((given) => this.publish(tenant, given).catch(outcomeOf)))
  }

  /** The message, where a client of the tenant could publish it now; it counts towards the tenant's rates. */
  accept(tenant: TenantId, given: GivenMessage, payload: Uint8Array | null = null): Message {
    const { router, settings, traffic, quotas, hlc, clock } = this.#parts
    const topic = Buffer.from(given.topic)
    const slot = router.find(tenant, topic, 0, topic.length)
    if (typeof slot === 'number') {
      const rule = "a topic is not empty, holds no + and #, and keeps to the tenant's limits on topics"
      throw new Refusal(REASON.TOPIC_NAME_INVALID, given, rule)
    }
    if (slot.hasControlCharacters && settings.of(tenant).rejectControlCharacters) {
      const rule = 'the topic contains a control character or a non-character, and "rejectControlCharacters" is on'
      throw new Refusal(REASON.TOPIC_NAME_INVALID, given, rule)
    }
    if (slot.reserved) throw new Refusal(REASON.NOT_AUTHORIZED, given, 'the broker alone publishes there')
    const message = toMessage(given, payload, hlc.next(clock.now()))
    message.topic = slot.entry.topic
    const bytes = packetBytes(message)
    this.#check(settings.of(tenant), given, message, bytes)
    const use = quotas.of(tenant)
    const spent = use.spent(ANY) ?? (message.retain ? use.spent(RETAINING) : null)
    if (spent !== null) {
      const why = `tenant "${tenant}" has used up its ${spent}; send it again later`
      throw new BrokerError('QUOTA_EXCEEDED', `Cannot publish to ${quote(given.topic)}: ${why}`)
    }
    use.receive(1, bytes)
    traffic.of(tenant).receive(message.qos, 1, bytes)
    return message
  }

  #check(settings: TenantSettings, given: GivenMessage, message: Message, bytes: number): void {
    const { maximumQos, retainEnabled, payloadFormatValidation } = settings
    if (message.qos > maximumQos) {
      throw new Refusal(REASON.QOS_NOT_SUPPORTED, given, `the tenant's highest is ${maximumQos}`)
    }
    if (message.retain && !retainEnabled) {
      throw new Refusal(REASON.RETAIN_NOT_SUPPORTED, given, 'the tenant has "retainEnabled" off')
    }
    const bytesMax = Math.min(settings.packetBytesMax, this.#parts.packetBytesMax)
    if (bytes > bytesMax) {
      throw new Refusal(REASON.PACKET_TOO_LARGE, given, `it has ${bytes} bytes as a packet, allowed are ${bytesMax}`)
    }
    if (given.payloadFormatIndicator !== 1 || !payloadFormatValidation || isUtf8(message.payload)) return
    throw new Refusal(REASON.PAYLOAD_FORMAT_INVALID, given, 'the payload is not UTF-8 as its format says')
  }
}

/** A message that no client could publish either, with the reason code that it would get. */
class Refusal extends BrokerError {
  readonly #reasonCode: number

  constructor(reasonCode: number, { topic }: GivenMessage, why: string) {
    super('INVALID_ARGUMENT', `Cannot publish to ${quote(topic)}: ${reasonName(reasonCode)}; ${why}`)
    this.#reasonCode = reasonCode
  }

  override get reasonCode(): number {
    return this.#reasonCode
  }
}

const SUCCESS: Published = { reasonCode: REASON.SUCCESS, reason: reasonName(REASON.SUCCESS) }
const NOBODY: Published = {
  reasonCode: REASON.NO_MATCHING_SUBSCRIBERS,
  reason: reasonName(REASON.NO_MATCHING_SUBSCRIBERS),
}

function outcomeOf(error: unknown): Outcome {
  if (!(error instanceof BrokerError)) throw error
  const { reasonCode, code, message } = error
  return { reasonCode, reason: reasonName(reasonCode), error: message, code }
}

const out = new PublishOut()

/** What a client would have sent. */
function packetBytes(message: Message): number {
  out.version = 5
  out.qos = message.qos
  out.messageExpirySeconds = message.expirySeconds
  out.topicEnd = Buffer.byteLength(message.topic)
  out.forwardedEnd = message.properties.length
  out.payloadEnd = message.payload.length
  return publishSize(out)
}
