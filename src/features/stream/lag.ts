import {
  offsetsBetween,
  type PartitionStatus,
  partitionsFor,
  type Stream,
  type StreamPosition,
  type StreamStore,
} from '../../stream/index.ts'

interface Lag {
  /** The records after the position, whether or not they match the reader's filter. */
  messages: number
  /** The cluster time of the oldest unread record, or null if there is none. */
  oldestMs: number | null
}

/** Measures readers' positions against one snapshot of a stream's partitions. Equal offsets share one read. */
export class LagMeter {
  readonly #store: Pick<StreamStore, 'read'>
  readonly #stream: Stream
  readonly #partitions: readonly PartitionStatus[]
  readonly #times = new Map<string, Promise<number | null>>()

  constructor(store: Pick<StreamStore, 'read'>, stream: Stream, partitions: readonly PartitionStatus[]) {
    this.#store = store
    this.#stream = stream
    this.#partitions = partitions
  }

  /** The number of store reads so far. */
  get reads(): number {
    return this.#times.size
  }

  /** A reader of one topic reads only that topic's partition, so its other offsets do not count. */
  async measure({ id, offsets }: StreamPosition, filter: string | null): Promise<Lag> {
    let messages = 0
    const times: (Promise<number | null> | number | null)[] = []
    for (const partition of partitionsFor(filter, this.#partitions.length)) {
      const status = this.#partitions[partition]!
      // A reader whose position is in a deleted stream of this name starts at the first record.
      const offset = id === this.#stream.id ? (offsets[partition] ?? 0) : 0
      const count = offsetsBetween(offset, status.nextOffset, status.jumps)
      if (count === 0) continue
      // A purge leaves holes, so a span of offsets can be longer than the partition.
      messages += Math.min(count, status.messages)
      times.push(offset <= status.firstOffset ? status.oldestMs : this.#timeAt(partition, offset))
    }
    const known = (await Promise.all(times)).filter((timeMs) => timeMs !== null)
    return { messages, oldestMs: known.length === 0 ? null : Math.min(...known) }
  }

  #timeAt(partition: number, start: number): Promise<number | null> {
    const key = `${partition}:${start}`
    let time = this.#times.get(key)
    if (time === undefined) {
      const read = { filter: null, start, end: null, messagesMax: 1, bytesMax: 1 }
      time = this.#store.read(this.#stream, partition, read).then((page) => page.records[0]?.timeMs ?? page.examinedMs)
      this.#times.set(key, time)
    }
    return time
  }
}
