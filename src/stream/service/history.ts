import { type MessageOutput, quote, showMessage } from '../../admin/messages/dto.ts'
import { formatEventTime, requireCivilSettled } from '../../base/civil-time.ts'
import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import { isShared, isValidTopicFilter } from '../../base/topic.ts'
import {
  parseStreamTime,
  QUERY_LIMIT_MAX,
  queryStream,
  STREAM_PREFIX,
  type Stream,
  type StreamPurge,
  type StreamRecord,
  type StreamStore,
} from '../index.ts'

/** A request to purge or count returns its cursor once it has worked for this long. */
const PURGE_MS_MAX = 2_000
/** The number of records that are converted to JSON between two checkpoints. */
const SHOW_BATCH = 100

/** Selects messages as the HTTP API does. `after` is the cursor, and may be empty. */
export interface Selection {
  filter?: string
  from?: string
  to?: string
  after?: string
}

export interface RecordOutput extends MessageOutput {
  partition: number
  offset: number
}

/** The HTTP API's operations on recorded messages. */
export class StreamHistory {
  readonly #store: Pick<StreamStore, 'seek' | 'read' | 'purge'>
  readonly #clock: Clock

  constructor(store: Pick<StreamStore, 'seek' | 'read' | 'purge'>, clock: Clock) {
    this.#store = store
    this.#clock = clock
  }

  async read(
    stream: Stream,
    { reverse, limit, ...selection }: Selection & { reverse: boolean; limit: number },
    checkpoint: () => Promise<void>,
  ): Promise<{ messages: RecordOutput[]; next: string | null }> {
    await requireCivilSettled(this.#clock)
    const query = { ...this.#parse(selection), reverse, limit, cursor: selection.after || null }
    const { records, next } = await queryStream(this.#store, stream, query)
    const messages: RecordOutput[] = []
    for (const record of records) if (messages.push(this.#show(record)) % SHOW_BATCH === 0) await checkpoint()
    return { messages, next }
  }

  async count(
    stream: Stream,
    selection: Selection,
    checkpoint: () => Promise<void>,
  ): Promise<{ messages: number; next: string | null }> {
    await requireCivilSettled(this.#clock)
    const query = { ...this.#parse(selection), reverse: false, limit: QUERY_LIMIT_MAX }
    const deadlineMs = this.#clock.monotonic() + PURGE_MS_MAX
    let messages = 0
    let next = selection.after || null
    do {
      await checkpoint()
      const page = await queryStream(this.#store, stream, { ...query, cursor: next })
      messages += page.records.length
      next = page.next
    } while (next !== null && this.#clock.monotonic() < deadlineMs)
    return { messages, next }
  }

  async purge(
    stream: Stream,
    selection: Selection,
    checkpoint: () => Promise<void>,
  ): Promise<{ purged: number; next: string | null }> {
    await requireCivilSettled(this.#clock)
    const purge = this.#parse(selection)
    const deadlineMs = this.#clock.monotonic() + PURGE_MS_MAX
    let purged = 0
    let next = selection.after || null
    do {
      await checkpoint()
      const step = await this.#store.purge(stream, purge, next)
      purged += step.purged
      next = step.next
    } while (next !== null && this.#clock.monotonic() < deadlineMs)
    return { purged, next }
  }

  #parse({ filter = '#', from, to, after }: Selection): StreamPurge {
    if (!isValidTopicFilter(filter) || isShared(filter) || filter.startsWith(STREAM_PREFIX)) {
      const advice = 'give a topic, or a filter such as a/+/b or a/#, without $stream or $share'
      throw new BrokerError('INVALID_ARGUMENT', `Invalid filter ${quote(filter)}: ${advice}`)
    }
    const fromMs = from === undefined ? null : parseStreamTime(from, this.#clock, '"from" time')
    const toMs = to === undefined ? null : parseStreamTime(to, this.#clock, '"to" time')
    // On later pages, a relative `from` may have moved past a fixed `to`.
    if (!after && fromMs !== null && toMs !== null && fromMs > toMs) {
      throw new BrokerError('INVALID_ARGUMENT', `The "from" time ${from} is after the "to" time ${to}`)
    }
    return { filter: filter === '#' ? null : filter, fromMs: fromMs && Math.min(fromMs, toMs ?? fromMs), toMs }
  }

  #show({ message, timeMs, partition, offset }: StreamRecord): RecordOutput {
    const time = formatEventTime(this.#clock, timeMs)
    return { ...showMessage(message, this.#clock, true), time, partition, offset }
  }
}
