import { Fifo } from '../../base/collections/fifo.ts'
import { exceeds, reaches, THRESHOLD_DEFAULTS } from '../../model/thresholds.ts'
import { hasWildcard, parseSharedFilter, topicMatches } from '../../model/topic.ts'
import { STREAM_PREFIX } from '../../stream/index.ts'
import { FrameReader, PACKET, PublishView, parsePublish, type Subscribe } from '../codec/index.ts'
import type { Topics } from '../routing/topics.ts'
import type { ClientInfo } from './client-info.ts'

export const HELD_PACKETS_MAX = THRESHOLD_DEFAULTS.heldPacketsMax
export const HELD_BYTES_MAX = THRESHOLD_DEFAULTS.heldBytesMax
export const PASSING_WILDCARDS_MAX = THRESHOLD_DEFAULTS.passingWildcardsMax
/** Comparing filters with this many characters of topics takes a few milliseconds at most. */
const COMPARED_PER_CHECK = 1_000_000

/** Stands for the topic of a publish that may reach any filter, such as one that a rule changes. */
const ANY_TOPIC = '#'

const view = new PublishView()

interface HeldPacket {
  readonly bytes: Buffer
  /** The ticket of the last SUBSCRIBE before this packet. */
  readonly after: number
  /** Null for an acknowledgement. */
  readonly topic: string | null
}

/** Looks up a topic alias as the publishes that were handled have set it. */
export interface AliasSource {
  aliasedTopic(alias: number): string | undefined
}

/**
 * Keeps a client's publishes behind its earlier SUBSCRIBEs, because a request must not be routed before the subscription
 * to its response. The connection goes on reading meanwhile, so that later SUBSCRIBEs share a Raft entry instead of
 * waiting for one each. It exists only while a SUBSCRIBE is pending or a packet is held.
 *
 * - A PUBLISH is held until all earlier SUBSCRIBEs have finished. An acknowledgement keeps its place among the publishes.
 * - A SUBSCRIBE passes the held publishes if none of them can match its filters, and a PINGREQ always does.
 * - Any other packet blocks the input until the barrier is gone.
 */
export class SubscribeBarrier {
  /** True once a packet has neither passed nor been held. */
  isBlocked = false
  heldBytes = 0
  /** The ticket of the latest SUBSCRIBE. */
  lastTicket = 0
  readonly #client: Pick<ClientInfo, 'tenant' | 'version'>
  readonly #topics: Pick<Topics, 'mayRedirect'>
  readonly #handled: AliasSource
  readonly #pending = new Set<number>()
  /** All SUBSCRIBEs with a lower ticket have finished. */
  #firstPending = 1
  #compared = 0
  readonly #held = new Fifo<HeldPacket>()
  /** The number of held publishes by topic. */
  readonly #heldTopics = new Map<string, number>()
  /** The topic aliases that held publishes have set. */
  readonly #aliases = new Map<number, string>()
  /** Presents the released packet, which its handler may push back. */
  readonly #released = new FrameReader(Number.POSITIVE_INFINITY)

  constructor(
    client: Pick<ClientInfo, 'tenant' | 'version'>,
    topics: Pick<Topics, 'mayRedirect'>,
    handled: AliasSource,
  ) {
    this.#client = client
    this.#topics = topics
    this.#handled = handled
  }

  get isHolding(): boolean {
    return this.#held.length > 0 || this.#released.pending()
  }

  get isFinished(): boolean {
    return this.#pending.size === 0 && !this.isHolding
  }

  subscribeBegan(): void {
    this.#pending.add(++this.lastTicket)
  }

  subscribeEnded(ticket: number): void {
    this.#pending.delete(ticket)
    while (this.#firstPending <= this.lastTicket && !this.#pending.has(this.#firstPending)) this.#firstPending++
  }

  /** Returns a reader whose current frame is the oldest held packet, or null if no packet may be handled yet. */
  release(): FrameReader | null {
    if (!this.#released.pending()) {
      const first = this.#held.peek()
      if (first === undefined || first.after >= this.#firstPending) return null
      this.#held.shift()
      this.#count(first, -1)
      this.#released.push(first.bytes)
    }
    this.#released.next()
    return this.#released
  }

  /**
   * Holds the reader's current frame, or pushes it back and blocks. Returns false instead if the caller may handle it,
   * which for a SUBSCRIBE also needs {@link mayPass}.
   */
  intercepts(reader: FrameReader): boolean {
    const type = reader.first >> 4
    if (type !== PACKET.PUBLISH && (!this.isHolding || type === PACKET.SUBSCRIBE || type === PACKET.PINGREQ))
      return false
    const fits =
      !reaches('heldPacketsMax', this.#held.length) &&
      !exceeds('heldBytesMax', this.heldBytes + reader.end - reader.start)
    if (fits && type >= PACKET.PUBLISH && type <= PACKET.PUBCOMP) this.#hold(reader)
    else this.block(reader)
    return true
  }

  /** Whether a SUBSCRIBE would get none of the held publishes if it took effect before them. */
  mayPass({ subscriptions }: Subscribe): boolean {
    const topics = this.#heldTopics
    if (topics.size === 0) return true
    if (topics.has(ANY_TOPIC)) return false
    let wildcards = 0
    for (const subscription of subscriptions) {
      const filter = parseSharedFilter(subscription.filter)?.filter ?? subscription.filter
      if (topics.has(filter) || filter.startsWith(STREAM_PREFIX)) return false
      if (!hasWildcard(filter)) continue
      if (exceeds('passingWildcardsMax', ++wildcards)) return false
      for (const topic of topics.keys()) {
        this.#compared += topic.length
        if (topicMatches(filter, topic)) return false
      }
    }
    return true
  }

  /** Returns true whenever {@link mayPass} has done enough work that the caller should check its time. */
  isCheckDue(): boolean {
    if (this.#compared < COMPARED_PER_CHECK) return false
    this.#compared = 0
    return true
  }

  /** Pushes the reader's current frame back, to be read when the barrier is gone. */
  block(reader: FrameReader): void {
    reader.unread()
    this.isBlocked = true
  }

  #hold(reader: FrameReader): void {
    const packet = {
      bytes: Buffer.from(reader.buffer.subarray(reader.start, reader.end)),
      after: this.lastTicket,
      topic: reader.first >> 4 === PACKET.PUBLISH ? this.#topicOf(reader) : null,
    }
    this.#held.push(packet)
    this.#count(packet, 1)
  }

  #count({ bytes, topic }: HeldPacket, change: 1 | -1): void {
    this.heldBytes += change * bytes.length
    if (topic === null) return
    const count = (this.#heldTopics.get(topic) ?? 0) + change
    if (count === 0) this.#heldTopics.delete(topic)
    else this.#heldTopics.set(topic, count)
  }

  /** Returns the only topic on which a PUBLISH can be delivered. An invalid packet is refused when it is released. */
  #topicOf({ buffer, first, start, body, end }: FrameReader): string {
    const { tenant, version } = this.#client
    if (parsePublish(view, buffer, first, start, body, end, version) !== 0) return ANY_TOPIC
    const { topicAlias, topicStart, topicEnd } = view
    const name =
      buffer.toString('utf8', topicStart, topicEnd) ||
      (this.#aliases.get(topicAlias) ?? this.#handled.aliasedTopic(topicAlias))
    const topic = name === undefined || this.#topics.mayRedirect(tenant, name) ? ANY_TOPIC : name
    if (topicAlias !== 0) this.#aliases.set(topicAlias, topic)
    return topic
  }
}
