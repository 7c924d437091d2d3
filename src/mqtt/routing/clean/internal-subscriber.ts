import type { Message } from '../../../domain/message.ts'
import { FlushQueue } from '../../connection/flush-queue.ts'
import { WriteBuffer } from '../../connection/write-buffer.ts'
import { TrafficCounters } from '../../metrics/traffic-counters.ts'
import type { Publication } from '../publication.ts'
import type { Subscriber } from './subscriber.ts'

/**
 * A dummy socket buffer for subscribers inside the broker. Nothing is written to it, because they receive messages as
 * objects.
 */
const NO_OUTPUT = new WriteBuffer({ write: () => false, writableBytes: 0 }, new FlushQueue(() => {}))

/** Traffic counters that are never reported, because subscribers inside the broker do not count as client traffic. */
const NO_TRAFFIC = new TrafficCounters()

/** A subscriber inside the broker. It receives messages of any size as objects and does not acknowledge them. */
export class InternalSubscriber implements Subscriber {
  readonly version = 5
  readonly clientId = ''
  readonly output = NO_OUTPUT
  readonly traffic = NO_TRAFFIC
  readonly clientPacketBytesMax = Number.POSITIVE_INFINITY
  readonly outputBytesMax = Number.POSITIVE_INFINITY
  readonly individual = true
  readonly streaming = false
  lastBroadcast = 0
  readonly #take: (message: Message) => void

  constructor(take: (message: Message) => void) {
    this.#take = take
  }

  deliver(publication: Publication): void {
    this.#take(publication.message())
  }

  deliverPackets(): 0 {
    return 0
  }

  dropped(): void {}

  /**
   * Always 0. The flow control credit only serves to choose a member of a shared subscription, and subscribers inside
   * the broker never join one.
   */
  credit(): number {
    return 0
  }
}
