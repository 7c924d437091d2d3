import type { Message } from '../../base/message.ts'
import { FlushQueue } from '../connection/flush-queue.ts'
import { Traffic } from '../connection/traffic-counters.ts'
import { Output } from '../connection/write-buffer.ts'
import type { Publication } from './publication.ts'
import type { Subscriber } from './subscriber.ts'

/** Packets are for clients: a subscriber that is `individual` gets none this way. */
const NO_OUTPUT = new Output({ write: () => false, writableBytes: 0 }, new FlushQueue(() => {}))

/** What clients get is counted: this is none of it. */
const NO_TRAFFIC = new Traffic()

/** A subscriber that is no client: it takes messages as values, whatever their size, and acknowledges none. */
export class Watcher implements Subscriber {
  readonly version = 5
  readonly clientId = ''
  readonly output = NO_OUTPUT
  readonly traffic = NO_TRAFFIC
  readonly clientPacketBytesMax = Number.POSITIVE_INFINITY
  readonly outputBytesMax = Number.POSITIVE_INFINITY
  readonly individual = true
  readonly streaming = false
  readonly #take: (message: Message) => void

  constructor(take: (message: Message) => void) {
    this.#take = take
  }

  deliver(publication: Publication): void {
    this.#take(publication.message())
  }

  noteLive(): void {}

  dropped(): void {}

  /** It shares no work with others. */
  credit(): number {
    return 0
  }
}
