import { BrokerError } from '../../base/errors.ts'
import type { Jump, Stream, StreamRecord, StreamStore } from '../contract.ts'
import { inGroups } from '../query.ts'
import { BOUNDS_ONLY, nextSpan, offsetsBetween, partitionsFor, Span } from '../span.ts'
import { readableFromMs } from '../store/retention.ts'
import type { Gap } from './rows.ts'

/** The bounds of one read of a partition. */
const READ_MESSAGES_MAX = 1_024
const READ_BYTES_MAX = 256 * 1024
/** The inputs share this many messages and bytes per round of reads. */
const ROUND_MESSAGES = 8 * READ_MESSAGES_MAX
const ROUND_BYTES = 8 * READ_BYTES_MAX
/** Only very large records fill this. Other inputs then drop their pages, and read them again when they are due. */
const BUFFERED_BYTES_MAX = 8 * 1024 * 1024
/**
 * Records in this last part of their retention may expire unread, which is reported as a gap. Otherwise a long query
 * from the start of a stream would often fail, because the retention is always at work there.
 */
const EXPIRING_PART = 0.01
/**
 * This oldest part of a partition's offsets may expire unread too. A partition at its size
 * limit can drop its oldest segment at any moment, and that holds up to an eighth of its records' bytes.
 */
const OLDEST_PART = 0.25

export type RecordSource = Pick<StreamStore, 'seek' | 'read'>

export interface RecordSelection {
  /** Topics or filters that do not overlap. Null selects all topics. */
  filters: readonly (string | null)[]
  /** The span of record times, in cluster time. `toMs` is exclusive, and null means no bound. */
  fromMs: number | null
  toMs: number | null
  /** Newest first. */
  reverse: boolean
}

interface Bounds {
  start: number
  end: number
  /** The records below this offset were too old to be read when the query began. */
  expiredEnd: number
  /** The records below this offset are about to expire. */
  expiringEnd: number
  /** The query fails if the retention deletes an unread record at or above this offset. */
  oldestEnd: number
  jumps: readonly Jump[] | undefined
}

/** The records of one partition that match one filter. */
class Input extends Span {
  readonly filter: string | null
  readonly bounds: Bounds

  constructor(partition: number, filter: string | null, bounds: Bounds, reverse: boolean) {
    super(partition, bounds.start, bounds.end, reverse)
    this.filter = filter
    this.bounds = bounds
  }
}

/**
 * Merges by time the selected records that a stream held when the merge was opened. Reading is separate from
 * consuming, so that a record costs no promise.
 */
export class RecordMerge {
  readonly gaps = new Set<Gap>()
  readonly #store: RecordSource
  readonly #stream: Stream
  readonly #reverse: boolean
  #inputs: Input[] = []
  /** The input that is due, or null if all are finished. */
  #due: Input | null = null

  /** Fixes the offsets to read, and reads the first pages. `nowMs` is cluster time. */
  static async open(store: RecordSource, stream: Stream, selection: RecordSelection, nowMs: number) {
    const { filters, reverse } = selection
    const merge = new RecordMerge(store, stream, reverse)
    const wanted = filters.flatMap((filter) =>
      partitionsFor(filter, stream.partitions).map((partition) => ({ filter, partition })),
    )
    const bounds = new Map<number, Bounds>()
    await inGroups([...new Set(wanted.map(({ partition }) => partition))], async (partition) => {
      bounds.set(partition, await merge.#findBounds(partition, selection, nowMs))
    })
    merge.#inputs = wanted.map(({ filter, partition }) => new Input(partition, filter, bounds.get(partition)!, reverse))
    const unfinished = merge.#inputs.filter((input) => !input.isFinished)
    await inGroups(unfinished, (input) => merge.#read(input, true))
    merge.#due = nextSpan(merge.#inputs)
    return merge
  }

  private constructor(store: RecordSource, stream: Stream, reverse: boolean) {
    this.#store = store
    this.#stream = stream
    this.#reverse = reverse
  }

  get isFinished(): boolean {
    return this.#due === null
  }

  get needsRead(): boolean {
    return this.#due !== null && this.#due.first === null
  }

  /** The next record, or null if the merge is finished or needs a {@link read}. */
  get first(): StreamRecord | null {
    return this.#due === null ? null : this.#due.first
  }

  /** The number of offsets, matching or not, that are not consumed yet. */
  get offsetsLeft(): number {
    let count = 0
    for (const { first, start, end, bounds } of this.#inputs) {
      if (first === null) count += offsetsBetween(start, end, bounds.jumps)
      else if (this.#reverse) count += offsetsBetween(start, first.offset + 1, bounds.jumps)
      else count += offsetsBetween(first.offset, end, bounds.jumps)
    }
    return count
  }

  /** Consumes {@link first}, which must not be null. */
  shift(): void {
    this.#due!.shift()
    this.#due = nextSpan(this.#inputs)
  }

  /** Reads one page of the input that is due. It may be empty. */
  async read(): Promise<void> {
    await this.#read(this.#due!, false)
    this.#due = nextSpan(this.#inputs)
  }

  /** Returns the position of a forward merge, for {@link rewind}. */
  mark(): number[] {
    return this.#inputs.map(({ first, start }) => first?.offset ?? start)
  }

  rewind(mark: readonly number[]): void {
    this.#inputs = this.#inputs.map(
      ({ partition, filter, bounds }, at) => new Input(partition, filter, { ...bounds, start: mark[at]! }, false),
    )
    this.#due = nextSpan(this.#inputs)
  }

  async #findBounds(partition: number, { fromMs, toMs }: RecordSelection, nowMs: number): Promise<Bounds> {
    const seek = (timeMs: number) => this.#store.seek(this.#stream, partition, timeMs)
    // The end comes first: a record that is appended after the seek of the start may be older than `fromMs`.
    const { firstOffset, nextOffset, jumps } = await this.#store.read(this.#stream, partition, BOUNDS_ONLY)
    const expiredMs = Math.ceil(readableFromMs(this.#stream, nowMs))
    const expiringMs = Math.ceil(nowMs - this.#stream.retentionMs * (1 - EXPIRING_PART))
    const [start, end, expiredEnd, expiringEnd] = await Promise.all([
      fromMs === null ? firstOffset : seek(fromMs),
      toMs === null ? nextOffset : seek(toMs),
      (fromMs ?? 0) < expiredMs ? seek(expiredMs) : 0,
      (fromMs ?? 0) < expiringMs ? seek(expiringMs) : 0,
    ])
    let oldestEnd = firstOffset + Math.ceil(OLDEST_PART * offsetsBetween(firstOffset, nextOffset, jumps))
    for (const jump of jumps ?? [])
      if (jump.start < oldestEnd) oldestEnd += offsetsBetween(Math.max(firstOffset, jump.start), jump.end)
    return { start, end: Math.min(end, nextOffset), expiredEnd, expiringEnd, oldestEnd, jumps }
  }

  async #read(input: Input, isFirst: boolean): Promise<void> {
    const { partition, filter, start, end, bounds } = input
    const page = await this.#store.read(this.#stream, partition, {
      filter,
      start,
      end,
      reverse: this.#reverse,
      messagesMax: Math.min(READ_MESSAGES_MAX, Math.ceil(ROUND_MESSAGES / this.#inputs.length)),
      bytesMax: Math.min(READ_BYTES_MAX, Math.ceil(ROUND_BYTES / this.#inputs.length)),
    })
    if (page.nextOffset < end) throw incomplete(`partition ${partition} lost its newest messages. Repeat the query.`)
    // What expires before the first read, or ahead of a read in reverse, only makes the result begin later.
    if (isFirst || this.#reverse) bounds.oldestEnd = Math.max(bounds.oldestEnd, page.firstOffset)
    if (!this.#reverse || page.done) await this.#checkGap(input, page.firstOffset)
    input.add(page)
    if (this.#inputs.reduce((sum, { bytes }) => sum + bytes, 0) <= BUFFERED_BYTES_MAX) return
    for (const other of this.#inputs) if (other !== input) other.unread()
  }

  /** Notes the gap if a page begins after the unread records, at `pageStart`. Throws if the retention overtook the query. */
  async #checkGap({ partition, start, end, bounds }: Input, pageStart: number): Promise<void> {
    const gapStart = Math.max(start, bounds.expiringEnd)
    const gapEnd = Math.min(pageStart, end)
    if (Math.max(start, bounds.expiredEnd) < Math.min(gapEnd, bounds.expiringEnd)) this.gaps.add('expired')
    if (gapEnd <= gapStart) return
    // A page also skips a lost segment, which the partition still lists.
    const { firstOffset } = await this.#store.read(this.#stream, partition, BOUNDS_ONLY)
    if (firstOffset < gapEnd) this.gaps.add('lost')
    if (firstOffset <= gapStart) return
    if (Math.min(firstOffset, gapEnd) > bounds.oldestEnd) {
      const advice = 'Read the result faster, or use a later "from" time.'
      throw incomplete(`messages of partition ${partition} were deleted before the query had read them. ${advice}`)
    }
    this.gaps.add('expired')
  }
}

function incomplete(cause: string): BrokerError {
  return new BrokerError('CONFLICT', `The result is incomplete: ${cause}`)
}
