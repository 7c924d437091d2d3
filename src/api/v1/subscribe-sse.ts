import { quote, showMessage } from '../../admin/messages/dto.ts'
import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Message } from '../../base/message.ts'
import { isShared, isValidTopicFilter, topicMatches } from '../../base/topic.ts'
import { type LocalTable, Watcher } from '../../mqtt/index.ts'
import type { Retain, RetainPage } from '../../retain/index.ts'
import type { EventSink } from '../index.ts'

/** Filters of one reader. */
const FILTERS_MAX = 64
/**
 * Messages that one reader gets in a second, one of more than 4 KiB counted once for each 4 KiB: more than anybody looks
 * at, and a twentieth of a core. Who needs all of them is a client.
 */
const PER_SECOND_MAX = 5_000
const SHARE_BYTES = 4096
/** A page of retained messages: the reader takes it before the next is read. */
const PAGE = { messagesMax: 256, bytesMax: 256 * 1024 }
/** Topics of live messages that are remembered while retained ones are told. */
const LIVE_TOPICS_MAX = 10_000

const OPTIONS = { qos: 0, noLocal: false, retainAsPublished: true, subscriptionId: 0 } as const

export interface LiveParts {
  table: LocalTable
  retain: Retain
  clock: Clock
  /** Null: messages of all nodes come to this one. Else it has no clients, and these have. */
  elsewhere: (() => readonly { name: string }[]) | null
}

/** What a reader asks for. */
export interface LiveRequest {
  filters: readonly string[]
  /** The retained messages too, first of all. */
  retained: boolean
}

/**
 * Messages as they are published, on whichever node, told to one reader as events: `message`, and `retained` for what was
 * there before. The reader is a subscriber like any other, but nobody waits for it: what it does not take in time is
 * dropped, whatever its QoS, and `dropped` tells it how many.
 */
export class LiveMessages {
  readonly #parts: LiveParts

  constructor(parts: LiveParts) {
    this.#parts = parts
  }

  /** Resolves once each message that is published from now on comes; what it gives ends that. */
  async open(tenant: TenantId, { filters, retained }: LiveRequest, sink: EventSink): Promise<() => void> {
    const distinct = [...new Set(filters)]
    checkFilters(distinct)
    const { table, clock, elsewhere } = this.#parts
    if (elsewhere !== null) {
      const names = elsewhere().map(({ name }) => name)
      const others = names.length === 0 ? 'one with the role "mqtt"' : names.slice(0, 5).join(' or ')
      throw new BrokerError('UNAVAILABLE', `Cannot read messages here: no clients come to this node; ask ${others}`)
    }
    const reader = new Reader(clock, sink, retained)
    const leave = () => {
      reader.gone = true
      for (const filter of distinct) table.unsubscribe(tenant, filter, reader.watcher)
    }
    try {
      await Promise.all(distinct.map((filter) => subscribe(table, tenant, filter, reader.watcher)))
    } catch (error) {
      leave()
      throw error
    }
    if (retained) void this.#tellRetained(tenant, distinct, reader, sink)
    return leave
  }

  async #tellRetained(tenant: TenantId, filters: readonly string[], reader: Reader, sink: EventSink): Promise<void> {
    let count = 0
    try {
      for (const [index, filter] of filters.entries()) {
        const earlier = filters.slice(0, index)
        for await (const message of this.#retainedOf(tenant, filter, sink)) {
          if (reader.gone) return
          if (earlier.some((other) => topicMatches(other, message.topic))) continue
          if (reader.tellRetained(message)) count++
        }
      }
      sink.send('retained-end', { count })
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      sink.send('retained-end', { count, error: error.message, code: error.code })
    } finally {
      reader.live = null
    }
  }

  async *#retainedOf(tenant: TenantId, filter: string, sink: EventSink): AsyncGenerator<Message> {
    let after: Uint8Array | null = null
    do {
      await sink.room()
      const page: RetainPage = await this.#parts.retain.match(tenant, filter, { after, ...PAGE })
      yield* page.messages
      after = page.next
    } while (after !== null)
  }
}

/** One reader's place in the table, and what it can take. */
class Reader {
  readonly watcher = new Watcher((message) => this.#take(message))
  gone = false
  /** The newest live message of each topic, while retained ones are told: none older follows. */
  live: Map<string, number> | null
  readonly #clock: Clock
  readonly #sink: EventSink
  #secondEndsMs = 0
  #left = 0
  #dropped = 0

  constructor(clock: Clock, sink: EventSink, retained: boolean) {
    this.#clock = clock
    this.#sink = sink
    this.live = retained ? new Map() : null
  }

  /** False where a newer one of the topic was told already. */
  tellRetained(message: Message): boolean {
    if ((this.live?.get(message.topic) ?? 0) > message.timestamp) return false
    return this.#sink.send('retained', showMessage(message, this.#clock, true))
  }

  #take(message: Message): void {
    if (this.live !== null && this.live.size < LIVE_TOPICS_MAX) this.live.set(message.topic, message.timestamp)
    const nowMs = this.#clock.monotonic()
    if (nowMs >= this.#secondEndsMs) {
      this.#secondEndsMs = nowMs + 1000
      this.#left = PER_SECOND_MAX
    }
    if (this.#left <= 0) {
      if (this.#dropped++ === 0) this.#clock.after(this.#secondEndsMs - nowMs, () => void this.#tellDropped())
      return
    }
    this.#left -= Math.max(1, message.payload.length / SHARE_BYTES)
    this.#sink.send('message', showMessage(message, this.#clock, true))
  }

  async #tellDropped(): Promise<void> {
    // A flood fills what waits for the reader as well: the number would be dropped like the messages.
    await this.#sink.room()
    if (!this.gone) this.#sink.send('dropped', { count: this.#dropped })
    this.#dropped = 0
  }
}

function checkFilters(filters: readonly string[]): void {
  const cannot = (why: string) => new BrokerError('INVALID_ARGUMENT', `Cannot read messages: ${why}`)
  if (filters.length === 0) throw cannot('say which, such as ?filter=sensors/%23')
  if (filters.length > FILTERS_MAX) throw cannot(`${filters.length} filters are more than ${FILTERS_MAX}`)
  for (const filter of filters) {
    if (!isValidTopicFilter(filter)) throw cannot(`${quote(filter)} is no topic filter`)
    if (isShared(filter)) throw cannot(`${quote(filter)} is shared: a reader takes nothing from its members`)
  }
}

function subscribe(table: LocalTable, tenant: TenantId, filter: string, watcher: Watcher): Promise<void> {
  return new Promise((resolve, reject) => {
    table.subscribe(tenant, filter, watcher, OPTIONS, (error) => (error === null ? resolve() : reject(error)))
  })
}
