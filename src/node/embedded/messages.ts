import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { isMapping } from '../../base/options/mapping.ts'
import { DEFAULT_TENANT, isTenantName, type TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import { isShared, isValidTopicFilter } from '../../domain/topic.ts'
import { type MessageInput, quote } from '../../features/messages/dto.ts'
import { ApiPublisher } from '../../features/messages/publisher.ts'
import { decodeForwarded } from '../../mqtt/codec/index.ts'
import { InternalSubscriber, LiveTopics } from '../../mqtt/index.ts'
import { fromMessageJson } from '../../mqtt/message-json.ts'
import type { RetainPage } from '../../retain/index.ts'
import type { MessagePath } from '../contract.ts'
import type { PublishOptions, ReceivedMessage, SubscribeOptions } from './types.ts'

const SUBSCRIPTION = { qos: 0, noLocal: false, retainAsPublished: true, subscriptionId: 0 } as const
/** Page size for reading retained messages. */
const PAGE = { messagesMax: 256, bytesMax: 256 * 1024 }
const RESUBSCRIBE_MS = 1_000
const EXPIRY_SECONDS_MAX = 0xffff_fffe

const isText = (value: unknown) => typeof value === 'string'

/**
 * The validation rules for an options object. Each option has a predicate and a description of the values that it
 * accepts.
 */
type OptionRules = Record<string, [isValid: (value: unknown) => boolean, expected: string]>

const SUBSCRIBE_RULES = {
  tenant: [(value) => isText(value) && isTenantName(value), 'a valid tenant name'],
} satisfies OptionRules

const PUBLISH_RULES: OptionRules = {
  ...SUBSCRIBE_RULES,
  qos: [(value) => value === 0 || value === 1 || value === 2, '0, 1 or 2'],
  retain: [(value) => typeof value === 'boolean', 'true or false'],
  expirySeconds: [
    (value) => typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= EXPIRY_SECONDS_MAX,
    `an integer from 0 to ${EXPIRY_SECONDS_MAX}`,
  ],
  contentType: [isText, 'a string'],
  responseTopic: [isText, 'a string'],
  correlationData: [ArrayBuffer.isView, 'a Uint8Array'],
  userProperties: [
    (value) => isMapping(value) && Object.values(value).flat().every(isText),
    'an object of strings or lists of strings',
  ],
}

/**
 * Lets a program that embeds the broker publish and subscribe directly, without an MQTT connection. Authentication and
 * ACLs do not apply. The tenant's settings and quotas apply to publishes, as they do in the HTTP API.
 */
export class EmbeddedMessages {
  #path: MessagePath
  readonly #log: Logger
  readonly #packetBytesMax: number
  #publisher: ApiPublisher
  readonly #subscriptions = new Map<InternalSubscriber, { tenant: TenantId; filter: string }>()
  /** The `reject` functions of the calls that are still pending. */
  readonly #pending = new Set<(error: Error) => void>()
  #isClosed = false

  constructor(path: MessagePath, packetBytesMax: number, log: Logger) {
    this.#packetBytesMax = packetBytesMax
    this.#path = path
    this.#log = log
    this.#publisher = new ApiPublisher({ ...path, packetBytesMax })
    this.#followDeletions(path)
  }

  /** Ends the subscriptions of a tenant that is deleted, so that they receive nothing of a later one with its name. */
  #followDeletions({ router, table }: MessagePath): void {
    router.topics.states.watch((changed, state) => {
      if (state !== 'deleting') return
      for (const [subscriber, { tenant, filter }] of this.#subscriptions) {
        if (tenant !== changed) continue
        table.unsubscribe(tenant, filter, subscriber)
        this.#subscriptions.delete(subscriber)
      }
    })
  }

  /** Continues on a node that has restarted for a repair. Pending calls fail, and subscriptions are made again. */
  moveTo(path: MessagePath): void {
    for (const reject of this.#pending) reject(new BrokerError('UNAVAILABLE', 'The broker restarted for a repair'))
    this.#pending.clear()
    this.#path = path
    this.#publisher = new ApiPublisher({ ...path, packetBytesMax: this.#packetBytesMax })
    this.#followDeletions(path)
    for (const subscriber of this.#subscriptions.keys()) this.#resubscribe(path, subscriber)
  }

  #resubscribe(path: MessagePath, subscriber: InternalSubscriber): void {
    const wanted = this.#subscriptions.get(subscriber)
    if (wanted === undefined || this.#isClosed) return
    path.table.subscribe(wanted.tenant, wanted.filter, subscriber, SUBSCRIPTION, (error) => {
      if (error) path.clock.after(RESUBSCRIBE_MS, () => this.#resubscribe(path, subscriber))
    })
  }

  /** Makes all further publish and subscribe calls fail, and stops delivering messages to subscription handlers. */
  close(): void {
    this.#isClosed = true
  }

  /**
   * Called after the node has stopped. Rejects the embedding program's publish and subscribe calls that are still
   * pending.
   */
  rejectPending(): void {
    for (const reject of this.#pending)
      reject(new BrokerError('CLOSED', 'The broker stopped before the call completed'))
  }

  async publish(topic: string, payload: string | Uint8Array, options: PublishOptions = {}): Promise<void> {
    this.#checkOpen('publish')
    if (!isText(topic)) throw invalid('publish', 'the topic must be a string')
    if (!isText(payload) && !ArrayBuffer.isView(payload)) {
      throw invalid('publish', 'the payload must be a string or a Uint8Array')
    }
    checkOptions('publish', options, PUBLISH_RULES)
    const { tenant = DEFAULT_TENANT, correlationData, ...rest } = options
    const input: MessageInput = { topic, ...rest }
    if (correlationData !== undefined) input.correlationDataBase64 = copyOf(correlationData).toString('base64')
    const bytes = isText(payload) ? Buffer.from(payload) : copyOf(payload)
    await this.#track(this.#publisher.publish(tenant as TenantId, { ...fromMessageJson(input), payload: bytes }))
  }

  async subscribe(
    filter: string,
    handler: (message: ReceivedMessage) => unknown,
    options: SubscribeOptions = {},
  ): Promise<() => void> {
    this.#checkOpen('subscribe')
    if (!isText(filter)) throw invalid('subscribe', 'the topic filter must be a string')
    if (!isValidTopicFilter(filter)) throw invalid('subscribe', `${quote(filter)} is not a valid topic filter`)
    if (isShared(filter)) throw invalid('subscribe', 'a shared subscription needs an MQTT client')
    if (typeof handler !== 'function') throw invalid('subscribe', 'the handler must be a function')
    checkOptions('subscribe', options, SUBSCRIBE_RULES)
    const tenant = (options.tenant ?? DEFAULT_TENANT) as TenantId
    const { table, router } = this.#path
    const refusal = router.topics.states.refusal(tenant)
    if (refusal !== null) throw refusal

    let isActive = true
    // Run the application's handler in a microtask, so that it can neither re-enter the message router nor throw an
    // exception into it.
    const sentStates = table.repeats.newSubscriber()
    const deliver = (message: Message) => {
      if (!table.repeats.admitState(sentStates, message, this.#path.clock.now())) return
      this.#path.router.meter.sentMessage(tenant, message)
      return Promise.resolve(toReceived(message))
        .then((received) => isActive && !this.#isClosed && handler(received))
        .catch((error: unknown) => this.#log.error({ err: error, filter }, 'Handler passed to subscribe() failed'))
    }
    let liveTimestamps: LiveTopics | null = new LiveTopics()
    const subscriber = new InternalSubscriber((message) => {
      if (!this.#path.router.topics.states.isActive(tenant)) return
      liveTimestamps?.note(message.topic, { timestamp: message.timestamp })
      void deliver(message)
    })
    const unsubscribe = () => {
      if (isActive && !this.#isClosed) this.#path.table.unsubscribe(tenant, filter, subscriber)
      this.#subscriptions.delete(subscriber)
      isActive = false
    }
    try {
      await this.#track(
        new Promise<void>((resolve, reject) => {
          table.subscribe(tenant, filter, subscriber, SUBSCRIPTION, (error) => (error ? reject(error) : resolve()))
        }),
      )
      for await (const message of this.#retained(tenant, filter, liveTimestamps)) {
        table.broadcasts?.catchUp(tenant, subscriber)
        if (liveTimestamps.timestampOf(message.topic) < message.timestamp) void deliver(message)
      }
    } catch (error) {
      unsubscribe()
      throw error
    }
    liveTimestamps = null
    this.#subscriptions.set(subscriber, { tenant, filter })
    return unsubscribe
  }

  async *#retained(tenant: TenantId, filter: string, live: LiveTopics): AsyncGenerator<Message> {
    let after: Uint8Array | null = null
    do {
      const page: RetainPage = await this.#track(this.#path.retain.match(tenant, filter, { after, ...PAGE }))
      const arrived = this.#path.router.liveBarrier.arrived(tenant, page.messages, 'clean')
      await this.#track(live.keepDuring(page.messages, arrived))
      yield* page.messages
      after = page.next
    } while (after !== null)
  }

  #track<Result>(call: Promise<Result>): Promise<Result> {
    return new Promise((resolve, reject) => {
      this.#pending.add(reject)
      void call.then(resolve, reject).finally(() => this.#pending.delete(reject))
    })
  }

  #checkOpen(action: string): void {
    if (this.#isClosed) throw new BrokerError('CLOSED', `Cannot ${action}: the broker has stopped`)
  }
}

/** Copies a message out of the broker's buffers, which are reused. */
function toReceived({ topic, payload, qos, retain, properties }: Message): ReceivedMessage {
  const received: ReceivedMessage = { topic, payload: copyOf(payload), qos, retain }
  const { contentType, responseTopic, correlationData, userProperties } = decodeForwarded(properties)
  if (contentType !== undefined) received.contentType = contentType
  if (responseTopic !== undefined) received.responseTopic = responseTopic
  if (correlationData !== undefined) received.correlationData = copyOf(correlationData)
  if (userProperties !== undefined) {
    const lists = new Map<string, string[]>()
    for (const [name, value] of userProperties) lists.get(name)?.push(value) ?? lists.set(name, [value])
    received.userProperties = Object.fromEntries(
      Array.from(lists, ([name, values]) => [name, values.length === 1 ? values[0]! : values]),
    )
  }
  return received
}

function copyOf({ buffer, byteOffset, byteLength }: ArrayBufferView): Buffer {
  return Buffer.from(new Uint8Array(buffer, byteOffset, byteLength))
}

function checkOptions(action: string, options: unknown, rules: OptionRules): void {
  if (!isMapping(options)) throw invalid(action, 'the options must be an object')
  for (const [name, value] of Object.entries(options)) {
    if (!Object.hasOwn(rules, name)) {
      throw invalid(action, `unknown option ${quote(name)}; the options are ${Object.keys(rules).join(', ')}`)
    }
    const [isValid, expected] = rules[name]!
    if (value !== undefined && !isValid(value)) throw invalid(action, `"${name}" must be ${expected}`)
  }
}

function invalid(action: string, why: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Cannot ${action}: ${why}`)
}
