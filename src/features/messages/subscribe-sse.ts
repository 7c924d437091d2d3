import type { SinkOf } from '../../api/define-route.ts'
import { MESSAGE_OUTPUT } from '../../api/message-schemas.ts'
import { HttpError } from '../../api/problems.ts'
import { field, object, optional, TEXT } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import { isShared, isValidTopicFilter, topicMatches } from '../../domain/topic.ts'
import type { RepeatFilter, SentStates } from '../../inbox/index.ts'
import type { Router, TrafficMeter } from '../../mqtt/index.ts'
import { InternalSubscriber, LiveTopics, type LocalTable } from '../../mqtt/index.ts'
import type { Retain, RetainPage } from '../../retain/index.ts'
import type { Charge } from '../../rpc/access/caller-memory.ts'
import { type Holder, tenantHolder } from '../../rpc/access/fair-pool.ts'
import { STREAM_PREFIX } from '../../stream/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { quote, showMessage } from './dto.ts'

export const LIVE_EVENTS = {
  message: MESSAGE_OUTPUT,
  retained: MESSAGE_OUTPUT,
  'retained-end': object({
    count: field('integer', 'Number of retained messages sent.'),
    ...optional({ error: field('string', 'Why the remaining ones could not be read.'), code: TEXT }),
  }),
  dropped: object({ count: field('integer', 'Number of messages dropped because the client read too slowly.') }),
}
type LiveSink = SinkOf<typeof LIVE_EVENTS>

/** Maximum number of topic filters in one HTTP subscription. */
const FILTERS_MAX = 64
/**
 * Maximum messages per second on one HTTP subscription. A message above 4 KiB counts once per 4 KiB. This rate costs
 * about 5 % of a core. A consumer that needs every message should use MQTT.
 */
const PER_SECOND_MAX = 5_000
/** The same limit for all subscriptions of a tenant together. */
const HOLDER_PER_SECOND_MAX = 4 * PER_SECOND_MAX
const COST_UNIT_BYTES = 4096
/** Page size for retained messages. The next page is read only after the client has consumed this one. */
const PAGE = { messagesMax: 256, bytesMax: 256 * 1024 }

const OPTIONS = { qos: 0, noLocal: false, retainAsPublished: true, subscriptionId: 0 } as const

export interface LiveParts {
  table: LocalTable
  meter: TrafficMeter
  retain: Retain
  liveBarrier: Router['liveBarrier']
  settings: SettingsSource
  clock: Clock
  /**
   * Lists the nodes that can serve subscriptions over HTTP because they have the `mqtt` role. Null if this node has
   * that role itself.
   */
  mqttNodes: (() => readonly { name: string }[]) | null
}

/** The parameters of an HTTP subscription, which streams messages as server-sent events. */
export interface LiveRequest {
  filters: readonly string[]
  /** Whether a new HTTP subscription first receives the retained messages that match its filters. */
  retained: boolean
  /** Default: the tenant. */
  holder?: Holder
  /** Is charged for the subscriptions, and for a page of retained messages while they are read. */
  charge?: Pick<Charge, 'add'>
  /** Awaited before each page of retained messages. */
  checkpoint?: () => Promise<void>
}

/**
 * Streams messages from the whole cluster to an HTTP client, as `message` and `retained` events. The stream is an
 * ordinary subscriber, except that publishers never wait for it. Messages that it cannot take in time are dropped at
 * any QoS, and a `dropped` event reports the count.
 */
export class LiveMessages {
  readonly #parts: LiveParts
  /** By holder: the allowance that its subscriptions share, and their number. */
  readonly #holders = new Map<string, { allowance: Allowance; readers: number }>()

  constructor(parts: LiveParts) {
    this.#parts = parts
  }

  /** Resolves once the subscriptions are active on all nodes, with a function that unsubscribes. */
  async open(
    tenant: TenantId,
    { filters, retained, holder = tenantHolder(tenant), charge, checkpoint }: LiveRequest,
    sink: LiveSink,
  ): Promise<() => void> {
    const distinct = [...new Set(filters)]
    checkFilters(distinct)
    const { table, settings, clock, mqttNodes } = this.#parts
    if (distinct.some((filter) => filter.startsWith(STREAM_PREFIX)) && settings.of(tenant).streamReplay) {
      const advice = 'over HTTP, query the stream instead, as "flockmq streams read" does'
      throw new BrokerError('INVALID_ARGUMENT', `A subscription to $stream/ needs an MQTT connection; ${advice}`)
    }
    if (mqttNodes !== null) {
      const names = mqttNodes().map(({ name }) => name)
      const others = names.length === 0 ? 'a node with the node role "mqtt"' : names.slice(0, 5).join(' or ')
      throw new BrokerError('UNAVAILABLE', `Cannot stream messages: this node serves no MQTT clients; use ${others}`)
    }
    const pageBytes = retained ? 2 * PAGE.bytesMax : 0
    charge?.add(distinct.reduce((sum, filter) => sum + filterBytesOf(filter), pageBytes))
    const shared = this.#holders.getOrInsertComputed(holder.key, () => ({
      allowance: new Allowance(HOLDER_PER_SECOND_MAX),
      readers: 0,
    }))
    shared.readers++
    const reader = new Reader(clock, table.repeats, sink, retained, shared.allowance, (message) =>
      this.#parts.meter.sentMessage(tenant, message),
    )
    const unsubscribe = () => {
      if (--shared.readers === 0) this.#holders.delete(holder.key)
      reader.gone = true
      for (const filter of distinct) table.unsubscribe(tenant, filter, reader.watcher)
    }
    try {
      await Promise.all(distinct.map((filter) => subscribe(table, tenant, filter, reader.watcher)))
    } catch (error) {
      unsubscribe()
      throw error
    }
    if (retained)
      void this.#sendRetained(tenant, distinct, reader, sink, checkpoint).finally(() => charge?.add(-pageBytes))
    return unsubscribe
  }

  async #sendRetained(
    tenant: TenantId,
    filters: readonly string[],
    reader: Reader,
    sink: LiveSink,
    checkpoint: LiveRequest['checkpoint'],
  ): Promise<void> {
    let count = 0
    try {
      for (const [index, filter] of filters.entries()) {
        const earlier = filters.slice(0, index)
        for await (const message of this.#retainedOf(tenant, filter, reader, sink, checkpoint)) {
          if (reader.gone) return
          if (earlier.some((other) => topicMatches(other, message.topic))) continue
          if (reader.sendRetainedMessage(message)) count++
        }
      }
      sink.send('retained-end', { count })
    } catch (error) {
      if (error instanceof HttpError) return sink.end()
      if (!(error instanceof BrokerError)) throw error
      sink.send('retained-end', { count, error: error.message, code: error.code })
    } finally {
      reader.live = null
    }
  }

  async *#retainedOf(
    tenant: TenantId,
    filter: string,
    reader: Reader,
    sink: LiveSink,
    checkpoint: LiveRequest['checkpoint'],
  ): AsyncGenerator<Message> {
    let after: Uint8Array | null = null
    do {
      await sink.waitForDrain()
      await checkpoint?.()
      const page: RetainPage = await this.#parts.retain.match(tenant, filter, { after, ...PAGE })
      await reader.live?.keepDuring(page.messages, this.#parts.liveBarrier.arrived(tenant, page.messages, 'clean'))
      this.#parts.table.broadcasts?.catchUp(tenant, reader.watcher)
      yield* page.messages
      after = page.next
    } while (after !== null)
  }
}

/** The messages that may still be sent in the current second. */
class Allowance {
  left = 0
  endsMs = 0
  readonly #perSecond: number

  constructor(perSecond: number) {
    this.#perSecond = perSecond
  }

  isSpent(nowMs: number): boolean {
    if (nowMs >= this.endsMs) {
      this.endsMs = nowMs + 1000
      this.left = this.#perSecond
    }
    return this.left <= 0
  }
}

/**
 * One HTTP client that streams messages as server-sent events. It acts as a subscriber on this node, and has its own
 * rate limit.
 */
class Reader {
  readonly watcher = new InternalSubscriber((message) => this.#onMessage(message))
  gone = false
  /** Null unless retained messages are being sent. */
  live: LiveTopics | null
  readonly #clock: Clock
  readonly #repeats: RepeatFilter
  readonly #sentStates: SentStates
  readonly #sink: LiveSink
  readonly #own = new Allowance(PER_SECOND_MAX)
  readonly #shared: Allowance
  readonly #onSent: (message: Message) => void
  #dropped = 0

  constructor(
    clock: Clock,
    repeats: RepeatFilter,
    sink: LiveSink,
    retained: boolean,
    shared: Allowance,
    onSent: (message: Message) => void,
  ) {
    this.#onSent = onSent
    this.#repeats = repeats
    this.#sentStates = repeats.newSubscriber()
    this.#shared = shared
    this.#clock = clock
    this.#sink = sink
    this.live = retained ? new LiveTopics() : null
  }

  /**
   * Sends a retained message to the HTTP subscriber. Returns false if the message was dropped, or was skipped because
   * the subscriber has already received a newer message on the same topic.
   */
  sendRetainedMessage(message: Message): boolean {
    if ((this.live?.timestampOf(message.topic) ?? 0) > message.timestamp) return false
    return this.#send('retained', message)
  }

  #onMessage(message: Message): void {
    const nowMs = this.#clock.monotonic()
    if (this.#own.isSpent(nowMs) || this.#shared.isSpent(nowMs)) {
      if (this.#dropped++ === 0) this.#clock.after(this.#own.endsMs - nowMs, () => void this.#reportDropped())
      return
    }
    const cost = Math.max(1, message.payload.length / COST_UNIT_BYTES)
    this.#own.left -= cost
    this.#shared.left -= cost
    this.live?.note(message.topic, { timestamp: message.timestamp })
    this.#send('message', message)
  }

  #send(event: 'retained' | 'message', message: Message): boolean {
    if (!this.#repeats.admitState(this.#sentStates, message, this.#clock.now())) return false
    const isSent = this.#sink.send(event, showMessage(message, this.#clock, true))
    if (isSent) this.#onSent(message)
    return isSent
  }

  async #reportDropped(): Promise<void> {
    // Wait for the send buffer to drain before reporting the dropped messages. Otherwise the report itself would be
    // dropped.
    await this.#sink.waitForDrain()
    if (!this.gone) this.#sink.send('dropped', { count: this.#dropped })
    this.#dropped = 0
  }
}

/** The memory of a subscription in the local table and among the routes. */
function filterBytesOf(filter: string): number {
  return 2048 + 4 * filter.length
}

function checkFilters(filters: readonly string[]): void {
  const cannot = (why: string) => new BrokerError('INVALID_ARGUMENT', `Cannot stream messages: ${why}`)
  if (filters.length === 0) throw cannot('give at least one topic filter, such as ?filter=sensors/%23')
  if (filters.length > FILTERS_MAX) throw cannot(`${filters.length} filters exceed the limit of ${FILTERS_MAX}`)
  for (const filter of filters) {
    if (!isValidTopicFilter(filter)) throw cannot(`${quote(filter)} is not a valid topic filter`)
    if (isShared(filter)) throw cannot(`${quote(filter)} is a shared subscription, which needs an MQTT client`)
  }
}

function subscribe(table: LocalTable, tenant: TenantId, filter: string, watcher: InternalSubscriber): Promise<void> {
  return new Promise((resolve, reject) => {
    table.subscribe(tenant, filter, watcher, OPTIONS, (error) => (error === null ? resolve() : reject(error)))
  })
}
