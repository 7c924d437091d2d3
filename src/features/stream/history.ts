import type { Output } from '../../api/schema.ts'
import { toCivil } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TimeZone } from '../../base/time/time-zone.ts'
import type { TrafficMeter } from '../../mqtt/index.ts'
import { QUERY_LIMIT_MAX, queryStream, type Stream, type StreamRecord, type StreamStore } from '../../stream/index.ts'
import { showMessage } from '../messages/dto.ts'
import type { COUNTED, PURGED, RECORDS } from './schemas.ts'
import { parseSelection, type Selection } from './selection.ts'

type RecordOutput = Output<typeof RECORDS>['messages'][number]

/** A request to purge or count returns its cursor once it has worked for this long. */
const PURGE_MS_MAX = 2_000
/** The number of records that are converted to JSON between two checkpoints. */
const SHOW_BATCH = 100

/** The HTTP API's operations on recorded messages. */
export class StreamHistory {
  readonly #store: Pick<StreamStore, 'seek' | 'read' | 'purge'>
  readonly #clock: Clock
  readonly #meter: TrafficMeter | undefined

  constructor(store: Pick<StreamStore, 'seek' | 'read' | 'purge'>, clock: Clock, meter?: TrafficMeter) {
    this.#meter = meter
    this.#store = store
    this.#clock = clock
  }

  async read(
    stream: Stream,
    { reverse, limit, ...selection }: Selection & { reverse: boolean; limit: number },
    checkpoint: () => Promise<void>,
  ): Promise<Output<typeof RECORDS>> {
    const { records: selected, zone } = await parseSelection(selection, this.#clock)
    const query = { ...selected, reverse, limit, cursor: selection.after || null }
    const { records, ...rest } = await queryStream(this.#store, stream, query)
    const messages: RecordOutput[] = []
    for (const record of records) if (messages.push(this.#show(record, zone)) % SHOW_BATCH === 0) await checkpoint()
    for (const { message } of records) this.#meter?.sentMessage(stream.tenant, message)
    return { messages, ...rest }
  }

  async count(stream: Stream, selection: Selection, checkpoint: () => Promise<void>): Promise<Output<typeof COUNTED>> {
    const { records: selected } = await parseSelection(selection, this.#clock)
    const query = { ...selected, reverse: false, limit: QUERY_LIMIT_MAX }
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

  async purge(stream: Stream, selection: Selection, checkpoint: () => Promise<void>): Promise<Output<typeof PURGED>> {
    const { records: purge } = await parseSelection(selection, this.#clock)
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

  #show({ message, timeMs, partition, offset }: StreamRecord, zone: TimeZone): RecordOutput {
    const time = zone.format(toCivil(this.#clock, timeMs))
    return { ...showMessage(message, this.#clock, true), time, partition, offset }
  }
}
