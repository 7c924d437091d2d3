import type { StreamPosition, StreamRef, StreamStart, StreamStore } from '../contract.ts'
import { STAMP_LEAD_MS_MAX } from '../stamp.ts'

/** Maximum concurrent seeks for one stream. */
const SEEKS_MAX = 16

type Source = Pick<StreamStore, 'status' | 'seek' | 'read'>

interface Request {
  start: StreamStart
  resolve(position: StreamPosition): void
  reject(error: unknown): void
}

/**
 * Turns starts into positions. A stream has one round of queries at a time, and the requests that arrive during a round
 * share the next, so a fleet that subscribes together costs few queries.
 */
export class Locator {
  readonly #store: Source
  /** The requests for each stream's next round, by stream id. */
  readonly #waiting = new Map<string, Request[]>()

  constructor(store: Source) {
    this.#store = store
  }

  locate(stream: StreamRef, start: StreamStart): Promise<StreamPosition> {
    return new Promise((resolve, reject) => {
      const key = `${stream.tenant}/${stream.id}`
      const waiting = this.#waiting.get(key)
      if (waiting === undefined) void this.#serve(key, stream, [{ start, resolve, reject }])
      else waiting.push({ start, resolve, reject })
    })
  }

  async #serve(key: string, stream: StreamRef, waiting: Request[]): Promise<void> {
    this.#waiting.set(key, waiting)
    while (waiting.length > 0) {
      const round = waiting.splice(0)
      await this.#resolve(stream, round).catch((error) => {
        for (const { reject } of round) reject(error)
      })
    }
    this.#waiting.delete(key)
  }

  async #resolve(stream: StreamRef, round: readonly Request[]): Promise<void> {
    const { id } = stream
    const statuses = await this.#store.status(stream)
    const seeks: (() => Promise<void>)[] = []
    for (const { start, resolve } of round) {
      const offsets = statuses.map((each) => (start === 'latest' ? each.nextOffset : each.firstOffset))
      let missing = 0
      for (const [partition, { oldestMs, newestMs, firstOffset, nextOffset }] of statuses.entries()) {
        if (typeof start === 'string') break
        const { timeMs, micros } = start
        const leadMs = micros === undefined ? 0 : 2 * STAMP_LEAD_MS_MAX
        if (newestMs === null || timeMs > newestMs + leadMs) offsets[partition] = nextOffset
        else if (timeMs >= oldestMs!) {
          missing++
          seeks.push(async () => {
            offsets[partition] = await (micros === undefined
              ? this.#store.seek(stream, partition, timeMs)
              : this.#seekStamp(stream, partition, firstOffset, timeMs * 1_000 + micros))
            if (--missing === 0) resolve({ id, offsets })
          })
        }
      }
      if (missing === 0) resolve({ id, offsets })
    }
    for (let at = 0; at < seeks.length; at += SEEKS_MAX)
      await Promise.all(seeks.slice(at, at + SEEKS_MAX).map((seek) => seek()))
  }

  /**
   * Returns the offset of the first record with at least this stamp. It is usually among the last few of its millisecond,
   * so the search goes back from there in doubling steps, and then bisects.
   */
  async #seekStamp(stream: StreamRef, partition: number, firstOffset: number, stamp: number): Promise<number> {
    let low = firstOffset
    let high = await this.#store.seek(stream, partition, Math.floor(stamp / 1_000) + 1)
    for (let step = 1; low < high; step *= 2) {
      const start = Math.max(high - step, Math.floor((low + high) / 2))
      const read = { filter: null, start, end: high, messagesMax: 1, bytesMax: 1, stamps: true }
      const { records, next, done } = await this.#store.read(stream, partition, read)
      const [record] = records
      // A record without a stamp counts as the last of its millisecond, so that it is repeated rather than missed.
      if (record === undefined ? done : (record.stamp ?? record.timeMs * 1_000 + 999) >= stamp) high = start
      else low = record === undefined ? next : record.offset + 1
    }
    return high
  }
}
