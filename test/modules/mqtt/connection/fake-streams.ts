import type { Message } from '../../../../src/domain/message.ts'
import { topicMatches } from '../../../../src/domain/topic.ts'
import type {
  ReaderOptions,
  Stream,
  StreamPosition,
  StreamReader,
  StreamRecord,
  StreamStart,
} from '../../../../src/stream/contract.ts'
import { messageOf } from '../session/values.ts'

const ID = 'abcdefghijkl'

/** One stream named `t`, with one partition. Record `n` has the payload `n` and the time `1000 + n`. */
export class FakeStreams {
  readonly records: StreamRecord[] = []
  readonly open = new Set<ReaderOptions>()
  locateError: Error | null = null
  readonly catalog = {
    find: async (_tenant: string, name: string) => (name === 't' ? ({ name } as Stream) : null),
  }
  readonly readers = {
    locate: async (_stream: Stream, start: StreamStart): Promise<StreamPosition> => {
      if (this.locateError !== null) throw this.locateError
      const fromMs = start === 'earliest' ? 0 : start === 'latest' ? Number.POSITIVE_INFINITY : start.timeMs
      return { id: ID, offsets: [this.records.filter(({ timeMs }) => timeMs < fromMs).length] }
    },
    open: (options: ReaderOptions) => this.#open(options),
  }

  append(count: number, fields: Partial<Message> = {}): void {
    for (let left = count; left > 0; left--) {
      const offset = this.records.length
      const message = messageOf({ qos: 1, payload: String(offset), ...fields })
      this.records.push({ partition: 0, offset, timeMs: 1_000 + offset, message })
    }
    for (const reader of this.open) reader.readable()
  }

  #open(options: ReaderOptions): StreamReader {
    const { filter } = options
    const unsettled = new Set<Pick<StreamRecord, 'offset'>>()
    let next = options.position.offsets[0]!
    this.open.add(options)
    return {
      peek: () => {
        while (
          next < this.records.length &&
          filter !== null &&
          !topicMatches(filter, this.records[next]!.message.topic)
        )
          next++
        return this.records[next] ?? null
      },
      take: () => {
        unsettled.add(this.records[next]!)
        return this.records[next++]!
      },
      settle: (record) => void unsettled.delete(record),
      position: () => ({ id: ID, offsets: [unsettled.values().next().value?.offset ?? next] }),
      close: () => void this.open.delete(options),
    }
  }
}
