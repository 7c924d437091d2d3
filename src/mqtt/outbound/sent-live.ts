import type { Message } from '../../domain/message.ts'
import type { MemoryAccount } from '../memory/account.ts'
import { LiveTopics } from './live-topics.ts'
import type { Live, Place } from './place.ts'

/** The memory of a tracked topic without its name. */
const TOPIC_BYTES = 240

/** When and how the client got the latest live message on a topic. */
interface Sent extends Pick<Live, 'timestamp' | 'sequence'> {
  /** The number of the last place before it, and the serial number of the last SUBSCRIBE that had begun. */
  readonly position: number
  readonly serial: number
  /** Two processes can give their messages the same timestamp. */
  readonly publishers: readonly string[]
  readonly ids: readonly number[]
}

/** The live messages that a client has been sent meanwhile. A retained message must not follow its own copy or a newer one. */
export class SentLive {
  readonly topics = new LiveTopics<Sent>()
  readonly #memory: MemoryAccount

  constructor(memory: MemoryAccount) {
    this.#memory = memory
  }

  note({ topic, timestamp, sequence, publisher, subscriptionIds }: Live, position: number, serial: number): void {
    const known = this.topics.get(topic)
    if (known === undefined) this.#charge(topic, 1)
    const same = known?.timestamp === timestamp ? known : undefined
    const publishers = same ? [...new Set([...same.publishers, publisher])] : [publisher]
    const ids = same ? [...new Set([...same.ids, ...subscriptionIds])] : subscriptionIds
    const evicted = this.topics.note(topic, { timestamp, sequence, position, serial, publishers, ids })
    if (evicted !== null) this.#charge(evicted, -1)
  }

  /**
   * Whether the client has got a retained message live, or a newer one has overtaken it.
   * @param id the subscription identifier under which the client must have it, or 0 for any
   */
  supersedes({ topic, timestamp, publisher }: Message, place: Place, id: number): boolean {
    const sent = this.topics.get(topic)
    if (sent === undefined || sent.timestamp < timestamp) return false
    if (place.isResumed) return sent.sequence > place.earlierUpTo!
    const isSame = sent.timestamp === timestamp && sent.publishers.includes(publisher)
    if (isSame) return sent.serial >= place.serial && (id === 0 || sent.ids.includes(id))
    return place.number > 0 && sent.position >= place.number
  }

  clear(): void {
    for (const topic of this.topics.keys()) this.#charge(topic, -1)
    this.topics.clear()
  }

  #charge(topic: string, sign: 1 | -1): void {
    this.#memory.charge(sign * (TOPIC_BYTES + topic.length))
  }
}
