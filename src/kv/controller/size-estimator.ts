import type { Clock } from '../../base/clock.ts'
import { compareBytes } from '../engine/bytes.ts'
import type { Engine } from '../engine/engine.ts'
import { rowsOf } from '../engine/scan.ts'
import type { RangeDescriptor, ServiceName } from '../range/coprocessor.ts'

export interface RangeSize {
  bytes: number
  /** The key that splits the range's bytes roughly in half; null if unknown. */
  middle: Uint8Array | null
}

interface Scan {
  descriptor: RangeDescriptor
  /** The key at which the scan that measures a range's size continues. */
  from: Uint8Array | undefined
  bytes: number
  /**
   * The keys sampled so far while scanning a range to measure its size, each with the number of bytes that precede it.
   * One of them is chosen as the key that divides the range in half.
   */
  marks: { key: Uint8Array; before: number }[]
  markEvery: number
}

/**
 * If a column family is smaller than this many bytes, its ranges are not scanned, and each is assumed to be as large as
 * the family. The overestimate is harmless, because two such ranges can still merge under the default `mergeBytes`.
 */
const SCAN_BYTES_MIN = 32 * 2 ** 20
const UNMEASURED: RangeSize = { bytes: 0, middle: null }
/** How long a range's measured size is cached. */
const KEEP_MS = 10 * 60_000
/**
 * How long the size of a column family is cached. Without the cache, it would be read once for each range in that
 * family.
 */
const FAMILY_MS = 1_000
/** A background scan works for 2 ms and then pauses for 400 ms, which uses 0.5 % of a core. */
const SLICE_MS = 2
const SLICE_RECORDS = 512
const PAUSE_MS = 400
/**
 * At that rate a scan covers at most 1,280 keys per second, which writes can outrun. If the column family has grown by
 * `GROWTH_BYTES` since a range was last measured, its scan pauses only this long, and uses up to 10 % of a core.
 */
const GROWING_PAUSE_MS = 20
const GROWTH_BYTES = 64 * 2 ** 20
/** The pause between the time slices of a range size scan when a caller is waiting for the result. */
const URGENT_PAUSE_MS = 2
const MARKS_MAX = 256

/**
 * Estimates the size and the middle key of this store's ranges. The engine knows only the size of whole column
 * families, so large ranges are scanned. A scan runs in short slices, each with its own cursor, so that it blocks
 * nothing.
 */
export class SizeEstimator {
  readonly #engine: Engine
  readonly #clock: Clock
  readonly #alignSplitKey: (service: ServiceName, key: Uint8Array) => Uint8Array | null
  readonly #families = new Map<ServiceName, { bytes: number; atMs: number }>()
  readonly #measured = new Map<string, RangeSize & { atMs: number; version: number }>()
  /** The size of each range's column family when the range was last measured, or else first scheduled. */
  readonly #baselines = new Map<string, number>()
  /** The applied index of each range when its last scan was scheduled. */
  readonly #indexes = new Map<string, number>()
  readonly #waiting: RangeDescriptor[] = []
  #scan: Scan | null = null
  #stopTimer: (() => void) | null = null
  #stopped = false

  /**
   * @param alignSplitKey returns a nearby key at which the service allows a range split, or null if it has none
   */
  constructor(
    engine: Engine,
    clock: Clock,
    alignSplitKey: (service: ServiceName, key: Uint8Array) => Uint8Array | null,
  ) {
    this.#engine = engine
    this.#clock = clock
    this.#alignSplitKey = alignSplitKey
  }

  /**
   * Returns the estimated size and middle key of a range. Schedules a scan of the range if the estimate is missing or
   * stale.
   * @param index the range's applied index. The estimate does not become stale while that stays the same.
   */
  of(descriptor: RangeDescriptor, index: number): RangeSize {
    const { id, service, epoch } = descriptor
    const bytes = this.#bytesOf(service)
    const known = this.#measured.get(id)
    if (bytes < SCAN_BYTES_MIN) {
      this.#measured.delete(id)
      return { bytes, middle: null }
    }
    const valid = known !== undefined && known.version === epoch.version
    const isStale = !valid || (this.#clock.monotonic() - known.atMs > KEEP_MS && this.#indexes.get(id) !== index)
    if (isStale) this.#scheduleScan(descriptor, index)
    return valid ? known : UNMEASURED
  }

  /**
   * Returns an upper bound on a range's size, for deciding on merges. An unscanned range counts as its whole column
   * family, so that a large range is never merged as if it were empty.
   */
  upperBoundOf(descriptor: RangeDescriptor, index: number): RangeSize {
    const size = this.of(descriptor, index)
    return size === UNMEASURED ? { bytes: this.#bytesOf(descriptor.service), middle: null } : size
  }

  #bytesOf(service: ServiceName): number {
    const nowMs = this.#clock.monotonic()
    const known = this.#families.get(service)
    if (known !== undefined && nowMs - known.atMs < FAMILY_MS) return known.bytes
    const bytes = this.#engine.bytes(service)
    this.#families.set(service, { bytes, atMs: nowMs })
    return bytes
  }

  /**
   * Measures the range's size immediately by scanning its keys. Unlike a background scan, this one takes only short
   * pauses, so it uses a significant part of a CPU core.
   */
  measure(descriptor: RangeDescriptor): Promise<RangeSize> {
    const scan: Scan = { descriptor, from: descriptor.start, bytes: 0, marks: [], markEvery: 1 }
    return new Promise((resolve) => {
      const go = (): void => {
        if (this.#stopped) return resolve({ bytes: 0, middle: null })
        if (!this.#step(scan)) return void this.#clock.after(URGENT_PAUSE_MS, go)
        resolve({ bytes: scan.bytes, middle: this.#middleOf(descriptor, scan.bytes, scan.marks) })
      }
      go()
    })
  }

  stop(): void {
    this.#stopped = true
    this.#stopTimer?.()
    this.#waiting.length = 0
    this.#scan = null
  }

  #scheduleScan(descriptor: RangeDescriptor, index: number): void {
    const same = (other: RangeDescriptor | undefined) => other?.id === descriptor.id
    if (same(this.#scan?.descriptor) || this.#waiting.some(same)) return
    if (!this.#baselines.has(descriptor.id)) this.#baselines.set(descriptor.id, this.#bytesOf(descriptor.service))
    this.#indexes.set(descriptor.id, index)
    this.#waiting.push(descriptor)
    this.#stopTimer ??= this.#clock.after(PAUSE_MS, () => this.#slice())
  }

  #slice(): void {
    this.#stopTimer = null
    if (this.#scan === null) {
      const descriptor = this.#waiting.shift()
      if (descriptor === undefined) return
      this.#scan = { descriptor, from: descriptor.start, bytes: 0, marks: [], markEvery: 2 ** 20 }
    }
    // The ranges that wait for this scan count too.
    const isGrowing = this.#hasGrown(this.#scan.descriptor) || this.#waiting.some((each) => this.#hasGrown(each))
    if (this.#step(this.#scan)) this.#end(this.#scan)
    this.#stopTimer = this.#clock.after(isGrowing ? GROWING_PAUSE_MS : PAUSE_MS, () => this.#slice())
  }

  #hasGrown({ id, service }: RangeDescriptor): boolean {
    return this.#bytesOf(service) - (this.#baselines.get(id) ?? 0) >= GROWTH_BYTES
  }

  /** Continues scanning the range's keys for a short, bounded time. Returns true at the end of the range. */
  #step(scan: Scan): boolean {
    const { service, end } = scan.descriptor
    const untilMs = this.#clock.monotonic() + SLICE_MS
    let records = 0
    for (const row of rowsOf(this.#engine.cursor(service, { start: scan.from, end }))) {
      if (records >= SLICE_RECORDS || (records % 32 === 31 && this.#clock.monotonic() >= untilMs)) {
        scan.from = new Uint8Array(row.key)
        return false
      }
      this.#count(scan, row.key, row.value.length)
      records++
    }
    return true
  }

  #count(scan: Scan, key: Uint8Array, valueBytes: number): void {
    const last = scan.marks.at(-1)?.before ?? Number.NEGATIVE_INFINITY
    if (scan.bytes - last >= scan.markEvery) {
      scan.marks.push({ key: new Uint8Array(key), before: scan.bytes })
      if (scan.marks.length > MARKS_MAX) {
        scan.marks = scan.marks.filter((_, at) => at % 2 === 0)
        scan.markEvery *= 2
      }
    }
    scan.bytes += key.length + valueBytes
  }

  #end({ descriptor, bytes, marks }: Scan): void {
    this.#scan = null
    const middle = this.#middleOf(descriptor, bytes, marks)
    const { version } = descriptor.epoch
    this.#baselines.set(descriptor.id, this.#bytesOf(descriptor.service))
    this.#measured.set(descriptor.id, { bytes, middle, atMs: this.#clock.monotonic(), version })
  }

  #middleOf({ service, start }: RangeDescriptor, bytes: number, marks: Scan['marks']): Uint8Array | null {
    for (const { key, before } of marks) {
      if (before < bytes / 2) continue
      const cut = this.#alignSplitKey(service, key)
      if (cut !== null && (start === undefined || compareBytes(cut, start) > 0)) return cut
    }
    return null
  }
}
