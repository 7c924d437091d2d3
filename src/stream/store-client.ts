import { BrokerError, invalidArgument } from '../base/errors.ts'
import { isShared, isValidTopicFilter, isValidTopicName } from '../domain/topic.ts'
import type { Done, KeySpace } from '../kv/client/client.ts'
import type {
  PartitionPage,
  PartitionRead,
  PartitionStatus,
  StoredBytes,
  Stream,
  StreamPurge,
  StreamRecord,
  StreamRef,
  StreamStore,
  StreamUsage,
} from './contract.ts'
import type { StreamObserver } from './observer.ts'
import { mutate, read, type StreamRanges } from './ranges.ts'
import { setStamps, slotsPerMs } from './stamp.ts'
import { decodePage, packMessage } from './store/block.ts'
import type { Span } from './store/block-scan.ts'
import type { AppendCommand, StreamResponse } from './store/codec.ts'
import type { PackedPage, SentRead } from './store/queries.ts'
import { headKey, OFFSET_MAX, type PartitionName, partitionName, statusOf, streamOf } from './store/schema.ts'

/** Maximum commands that delete records in one step of a purge. */
const PURGE_COMMANDS_MAX = 16
/** Maximum unfinished scans whose segment is remembered, so that their next page can be prefetched and skips the index. */
const SCANS_MAX = 4_096
/** A restore leaves offsets for new records, because a read cannot start above `OFFSET_MAX`. */
const RESTORED_OFFSET_MAX = OFFSET_MAX - 2 ** 40

interface Scan {
  segment: number
  filter: string | null
}

type AppendDone = Parameters<StreamStore['append']>[3]

/** Validates requests, and sends them to the ranges of a partition's head and segments. */
export class StreamStoreClient implements StreamStore {
  /** Called when a request other than an append finds that a partition does not exist. */
  onAbsent: (stream: StreamRef) => void = () => {}
  readonly #ranges: StreamRanges
  readonly #space: KeySpace
  readonly #observer: StreamObserver
  readonly #led: () => ReadonlySet<string>
  readonly #targets = new WeakMap<StreamRef, { name: PartitionName; key: Uint8Array }[]>()
  /** The segment number and filter of each unfinished scan, by partition name and next offset. */
  readonly #scans = new Map<string, Scan>()
  /** The appends that wait until this node knows of the key space. Later ones queue behind them. */
  #held: { key: Uint8Array; command: AppendCommand; done: AppendDone }[] | null = null
  /** The ranges that this node led at the last call of {@link changedBytes}. */
  #measuredRanges: ReadonlySet<string> = new Set()

  constructor(ranges: StreamRanges, space: KeySpace, observer: StreamObserver, led: () => ReadonlySet<string>) {
    this.#ranges = ranges
    this.#space = space
    this.#observer = observer
    this.#led = led
  }

  configure(stream: Stream): Promise<void> {
    return this.#configure('configure', stream)
  }

  repair(stream: Stream): Promise<void> {
    return this.#configure('repair', stream)
  }

  async #configure(type: 'configure' | 'repair', stream: Stream): Promise<void> {
    const names = namesOf(stream)
    const { version } = stream
    const retentionMs = checkInteger('retention', Math.ceil(stream.retentionMs))
    const retentionBytes = checkInteger('size limit', Math.ceil(stream.retentionBytes / stream.partitions))
    if (!this.#space.exists) await this.#space.ensure()
    await Promise.all(names.map((name) => mutate(this.#ranges, { type, name, version, retentionMs, retentionBytes })))
    await Promise.all(names.map((name) => mutate(this.#ranges, { type: 'countMarks', name })))
  }

  async remove(stream: StreamRef): Promise<void> {
    const names = namesOf(stream)
    if (await this.#space.confirm())
      await Promise.all(names.map((name) => mutate(this.#ranges, { type: 'remove', name })))
  }

  append(stream: StreamRef, partition: number, entry: Parameters<StreamStore['append']>[2], done: AppendDone): void {
    const { name, key } = this.#target(stream, partition)
    const command: AppendCommand = { type: 'append', name, message: packMessage(entry.message), dedup: entry.dedup }
    if (this.#held === null && this.#space.exists) {
      return this.#ranges.mutateWith(key, command, done as Done<StreamResponse>)
    }
    if (this.#held === null) {
      this.#held = []
      this.#space.confirm().then(
        (exists) => this.#release(exists, null),
        (error: Error) => this.#release(false, error),
      )
    }
    this.#held.push({ key, command, done })
  }

  async status(stream: StreamRef, options: Pick<PartitionRead, 'isExport'> = {}): Promise<PartitionStatus[]> {
    const names = namesOf(stream)
    if (!(await this.#space.confirm())) throw this.#notFound(stream)
    return Promise.all(
      names.map(async (name) => this.#found(stream, await read(this.#ranges, { type: 'status', name, ...options }))),
    )
  }

  async seek(stream: StreamRef, partition: number, timeMs: number): Promise<number> {
    if (Number.isNaN(timeMs)) throw invalidArgument('The time to seek to in a stream is not a number')
    const name = await this.#open(stream, partition)
    const result = this.#found(stream, await read(this.#ranges, { type: 'seek', name, timeMs }))
    if (typeof result === 'number') return result
    return read(this.#ranges, { type: 'seekSegment', name, timeMs, segment: result })
  }

  async read(stream: StreamRef, partition: number, request: PartitionRead): Promise<PartitionPage> {
    const wanted = checkRead(request)
    if (request.isExport) wanted.isExport = true
    if (request.stamps && !wanted.reverse) wanted.slotsPerMs = slotsPerMs(stream.partitions)
    const name = await this.#open(stream, partition)
    const scan = wanted.reverse ? undefined : this.#scans.get(name + wanted.start)
    const prefetch = scan?.filter === wanted.filter ? scan.segment : null
    const first = this.#found(stream, await read(this.#ranges, { type: 'read', name, read: wanted, prefetch }))
    const { nextOffset, elsewhere, jumps, closedMs } = first
    const span = {
      start: Math.max(wanted.start, first.firstOffset),
      end: Math.min(wanted.end ?? nextOffset, nextOffset),
    }
    let page: PackedPage = first
    let { firstOffset } = first
    if (elsewhere !== null && first.records.length === 0) {
      const rest = { ...wanted, ...span, ...(wanted.reverse ? { end: first.next } : { start: first.next }) }
      const isScan = prefetch !== null || (wanted.filter === null && !wanted.reverse)
      const segmentRead = { name, read: rest, prefetch: isScan ? elsewhere.segment.number : null, ...elsewhere }
      if (rest.start < rest.end) page = await read(this.#ranges, { type: 'readSegment', ...segmentRead })
      firstOffset = Math.max(firstOffset, page.firstOffset)
      if (page.records.length === 0) {
        // The segment may have expired between the two queries, and the caller must learn that records are gone.
        firstOffset = Math.max(
          firstOffset,
          this.#found(stream, await read(this.#ranges, { type: 'status', name })).firstOffset,
        )
      }
    }
    const { next, examinedMs, scanned } = page
    const done = wanted.reverse ? next <= span.start : next >= span.end
    if (!done && !wanted.reverse && scanned !== null)
      this.#noteScan(name + next, { segment: scanned, filter: wanted.filter })
    const records = decodePage(page.records, partition)
    if (page.slots !== undefined) setStamps(records, page.slots, stream.partitions)
    return {
      records,
      next,
      examinedMs,
      done,
      firstOffset,
      nextOffset,
      closedMs,
      ...(jumps && { jumps }),
    }
  }

  async purge(stream: StreamRef, purge: StreamPurge, after: string | null): ReturnType<StreamStore['purge']> {
    const filter = checkFilter(purge.filter)
    const spans = after === null ? await this.#spansOf(stream, purge) : parseSpans(after, stream.partitions)
    const isLeft = ({ start, end }: Span) => start < end
    let purged = 0
    for (let count = 0; count < PURGE_COMMANDS_MAX && spans.some(isLeft); count++) {
      const partition = spans.findIndex(isLeft)
      const span = spans[partition]!
      const name = await this.#open(stream, partition)
      const segment = await mutate(this.#ranges, { type: 'seal', name, ...span })
      if (segment === 'absent') throw this.#notFound(stream)
      if (segment === null) {
        span.start = span.end
        continue
      }
      const part = { start: Math.max(span.start, segment.start), end: Math.min(span.end, segment.end) }
      const result = await mutate(this.#ranges, { type: 'purge', name, segment: segment.number, filter, ...part })
      if (result.purged.messages > segment.purgedMessages) {
        await mutate(this.#ranges, { type: 'purged', name, end: segment.end, ...result.purged })
      }
      purged += result.count
      span.start = result.next
    }
    return { purged, next: spans.some(isLeft) ? spans.map(formatSpan).join('.') : null }
  }

  async restore(stream: StreamRef, partition: number, records: readonly StreamRecord[], nextOffset?: number) {
    const packed = records.map(({ offset, timeMs, message }) => {
      if (!isValidTopicName(message.topic))
        throw invalidArgument(`Cannot restore record ${offset}: its topic is invalid`)
      const position = {
        offset: checkInteger('offset', offset, RESTORED_OFFSET_MAX),
        timeMs: checkInteger('time', timeMs),
      }
      return { ...position, message: packMessage(message) }
    })
    const offset = checkInteger('next offset', nextOffset ?? 0, RESTORED_OFFSET_MAX)
    const name = await this.#open(stream, partition)
    const after = (at: number) => (packed[at - 1]?.offset ?? -1) + 1
    const outcomes = await Promise.all([
      ...packed.map((record, at) => mutate(this.#ranges, { type: 'restore', name, after: after(at), ...record })),
      mutate(this.#ranges, { type: 'advance', name, after: after(packed.length), offset }),
    ])
    if (outcomes.includes('absent')) throw this.#notFound(stream)
    return outcomes.filter((outcome) => outcome === 'recorded').length
  }

  watch(stream: StreamRef, partition: number, listener: (nextOffset: number) => void): () => void {
    return this.#observer.watch(partitionName(stream, partition), listener)
  }

  localNextOffset(stream: StreamRef, partition: number): number | null {
    const head = this.#observer.heads.get(partitionName(stream, partition))?.head
    return head === undefined || head.removedMs > 0 ? null : head.nextOffset
  }

  leader(stream: StreamRef, partition: number): string {
    return this.#space.exists ? this.#ranges.leader(this.#target(stream, partition).key) : ''
  }

  rangeOf(stream: StreamRef, partition: number): string {
    return this.leader(stream, partition) === '' ? '' : this.#ranges.locate(this.#target(stream, partition).key).id
  }

  usage(only?: readonly StreamRef[]): StreamUsage[] {
    const { heads } = this.#observer
    const names = only?.flatMap((stream) =>
      Array.from({ length: stream.partitions }, (_, at) => partitionName(stream, at)),
    )
    const led = this.#led()
    const streams = new Map<string, StreamUsage>()
    for (const name of names?.filter((each) => heads.has(each)) ?? heads.keys()) {
      const { range, head } = heads.get(name)!
      if (head.removedMs > 0 || !led.has(range)) continue
      const key = name.slice(0, -1)
      const total = streams.getOrInsertComputed(key, () => ({
        ...streamOf(name),
        messages: 0,
        bytes: 0,
        oldestMs: null,
        newestMs: null,
      }))
      const { messages, bytes, oldestMs, newestMs } = statusOf(head)
      total.messages += messages
      total.bytes += bytes
      if (oldestMs !== null) total.oldestMs = Math.min(total.oldestMs ?? oldestMs, oldestMs)
      if (newestMs !== null) total.newestMs = Math.max(total.newestMs ?? newestMs, newestMs)
    }
    return [...streams.values()]
  }

  changedBytes(): StoredBytes[] {
    const { storedBytes, resized } = this.#observer
    if (storedBytes.size + resized.size === 0) return []
    const led = new Set(this.#led())
    for (const [range, streams] of storedBytes) {
      if (led.has(range) !== this.#measuredRanges.has(range)) for (const prefix of streams.keys()) resized.add(prefix)
    }
    this.#measuredRanges = led
    const ranges = [...led].flatMap((range) => storedBytes.get(range) ?? [])
    const changed = [...resized].map((prefix) => ({
      ...streamOf(`${prefix}\0`),
      bytes: ranges.reduce((sum, streams) => sum + (streams.get(prefix)?.bytes ?? 0), 0),
    }))
    resized.clear()
    return changed
  }

  /** Turns the times of a purge into a span of offsets per partition. */
  async #spansOf(stream: StreamRef, { fromMs, toMs }: StreamPurge): Promise<Span[]> {
    const spans = (await this.status(stream)).map(async ({ firstOffset, nextOffset }, partition) => ({
      start: fromMs === null ? firstOffset : await this.seek(stream, partition, fromMs),
      end: toMs === null ? nextOffset : Math.min(nextOffset, await this.seek(stream, partition, toMs)),
    }))
    return Promise.all(spans)
  }

  #target(stream: StreamRef, partition: number): { name: PartitionName; key: Uint8Array } {
    const targets = this.#targets.getOrInsert(stream, [])
    if (targets[partition] === undefined) {
      const name = nameOf(stream, partition)
      targets[partition] = { name, key: new Uint8Array(headKey(name)) }
    }
    return targets[partition]
  }

  #release(exists: boolean, error: Error | null): void {
    const held = this.#held ?? []
    this.#held = null
    for (const { key, command, done } of held) {
      if (exists) this.#ranges.mutateWith(key, command, done as Done<StreamResponse>)
      else done(error, error === null ? 'absent' : null)
    }
  }

  #noteScan(key: string, scan: Scan): void {
    if (this.#scans.size >= SCANS_MAX) this.#scans.clear()
    this.#scans.set(key, scan)
  }

  async #open(stream: StreamRef, partition: number): Promise<PartitionName> {
    const name = nameOf(stream, partition)
    if (!this.#space.exists && !(await this.#space.confirm())) throw this.#notFound(stream)
    return name
  }

  #found<Result>(stream: StreamRef, result: Result | null): Result {
    if (result === null) throw this.#notFound(stream)
    return result
  }

  #notFound(stream: StreamRef): BrokerError {
    this.onAbsent(stream)
    return new BrokerError('NOT_FOUND', `The stream with the id ${stream.id} has been deleted, or is not set up yet`)
  }
}

function nameOf(stream: StreamRef, partition: number): PartitionName {
  if (!/^[a-z0-9]{12}$/.test(stream.id))
    throw invalidArgument('The id of a stream must be 12 lowercase letters and digits')
  return partitionName(stream, checkInteger('partition', partition, Math.min(stream.partitions - 1, 127)))
}

function namesOf(stream: StreamRef): PartitionName[] {
  return Array.from({ length: stream.partitions }, (_, partition) => nameOf(stream, partition))
}

function checkRead({ filter, start, end, reverse, messagesMax, bytesMax }: PartitionRead): SentRead {
  if (!(messagesMax >= 1 && bytesMax >= 1)) throw invalidArgument('The page of a stream must hold at least one record')
  return {
    filter: checkFilter(filter),
    start: Math.min(checkInteger('offset', start), OFFSET_MAX),
    end: end === null ? null : checkInteger('offset', end),
    reverse: reverse === true,
    messagesMax,
    bytesMax,
  }
}

function checkFilter(filter: string | null): string | null {
  if (filter === null || (isValidTopicFilter(filter) && !isShared(filter))) return filter
  throw invalidArgument(`"${filter}" is not a valid, non-shared topic filter`)
}

function checkInteger(what: string, value: number, max = Number.MAX_SAFE_INTEGER): number {
  if (Number.isInteger(value) && value >= 0 && value <= max) return value
  throw invalidArgument(`Invalid ${what} ${value} for a stream: expected an integer from 0 to ${max}`)
}

function formatSpan({ start, end }: Span): string {
  return start < end ? `${start}-${end}` : '0-0'
}

function parseSpans(cursor: string, partitions: number): Span[] {
  const spans = cursor.split('.').map((text) => /^(\d{1,15})-(\d{1,15})$/.exec(text))
  if (spans.length !== partitions || spans.includes(null))
    throw invalidArgument('The cursor is not from a purge of this stream')
  const offsetOf = (text: string | undefined) => checkInteger('offset', Number(text), OFFSET_MAX)
  return spans.map((span) => ({ start: offsetOf(span![1]), end: offsetOf(span![2]) }))
}
