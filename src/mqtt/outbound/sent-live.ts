import type { Message } from '../../domain/message.ts'
import { thresholds } from '../../domain/thresholds.ts'
import type { MemoryAccount } from '../memory/account.ts'
import { LiveTopics } from './live-topics.ts'
import type { Ordered, Place } from './send-order.ts'

/** The memory of a tracked topic without its name. */
const TOPIC_BYTES = 240

/** When and how the client got the latest live message on a topic. */
interface Sent {
  /** The number of the last place before it, and the serial number of the last SUBSCRIBE that had begun. */
  readonly position: number
  readonly serial: number
  readonly sequence: number
  /** Two processes can give their messages the same timestamp. */
  readonly publishers: readonly string[]
  readonly ids: readonly number[]
}

/** The live messages that a client has been sent meanwhile. A retained message must not follow its own copy or a newer one. */
export class SentLive {
  readonly topics = new LiveTopics()
  /** Has the same keys as {@link topics}. */
  readonly #sent = new Map<string, Sent>()
  readonly #memory: MemoryAccount
  #updates = 0

  constructor(memory: MemoryAccount) {
    this.#memory = memory
  }

  note(
    { topic, timestamp, sequence, publisher }: Ordered,
    position: number,
    serial: number,
    ids: readonly number[],
  ): void {
    const known = this.topics.get(topic) ?? 0
    if (timestamp < known) return
    if (!this.#sent.has(topic)) this.#memory.charge(TOPIC_BYTES + topic.length)
    const same = timestamp === known ? this.#sent.get(topic) : undefined
    const publishers = same?.publishers.filter((each) => each !== publisher).concat(publisher) ?? [publisher]
    this.#sent.set(topic, { position, serial, sequence, publishers, ids: same?.ids.concat(ids) ?? ids })
    if (timestamp > known) this.#updates++
    const evicted = this.topics.note(topic, timestamp)
    if (evicted !== null) this.#forget(evicted)
  }

  /**
   * Whether the client has got a retained message live, or a newer one has overtaken it.
   * @param id the subscription identifier under which the client must have it, or 0 for any
   */
  supersedes({ topic, timestamp, publisher }: Message, place: Place, id: number): boolean {
    const latest = this.topics.get(topic)
    if (latest === undefined || latest < timestamp) return false
    const { position, serial, sequence, publishers, ids } = this.#sent.get(topic)!
    if (place.isResumed) return sequence > place.earlierUpTo!
    const isSame = latest === timestamp && publishers.includes(publisher)
    if (isSame) return serial >= place.serial && (id === 0 || ids.includes(id))
    return place.number > 0 && position >= place.number
  }

  /** Returns a function that reports whether all live messages from now on are still tracked. */
  watch(): () => boolean {
    const updatesMax = this.#updates + thresholds.liveTopicsMax / 2
    return () => this.#updates < updatesMax
  }

  clear(): void {
    this.topics.clear()
    for (const topic of this.#sent.keys()) this.#forget(topic)
  }

  #forget(topic: string): void {
    this.#sent.delete(topic)
    this.#memory.charge(-TOPIC_BYTES - topic.length)
  }
}
