import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { AWAITED, type Pace, restMs, SCAN_STEP_MS, STEADY } from '../../base/scheduling/rest.ts'
import { type Clock, sleep } from '../../base/time/clock.ts'
import { compareBytes, compareStarts, keyAfter } from '../engine/bytes.ts'
import type { Engine } from '../engine/engine.ts'
import { PERIODIC_SCAN_MS_MAX, rowsOf, ScanTimeout } from '../engine/scan.ts'
import type { KeySpaceName, RangeDescriptor } from '../range/coprocessor.ts'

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
  /** The size above which the range must be split. */
  splitBytes: number
  /** When the scan ended, or null while it runs. */
  endedMs: number | null
  /** A scan that has timed out rests until this time. */
  resumeMs: number
}

/**
 * If a column family is smaller than this many bytes, its ranges are not scanned, and each is assumed to be as large as
 * the family. The overestimate is harmless, because two such ranges can still merge under the default `mergeBytes`.
 */
const SCAN_BYTES_MIN = 32 * 2 ** 20
const UNMEASURED: RangeSize = { bytes: 0, middle: null }
/** How long a range's measured size is cached. */
const KEEP_MS = 10 * 60_000
/** The size also expires when the column family has grown by this much, or a busy range would reach gigabytes unsplit. */
const KEEP_BYTES = 256 * 2 ** 20
/**
 * How long the size of a column family is cached. Without the cache, it would be read once for each range in that
 * family.
 */
const FAMILY_MS = 1_000
const SLICE_RECORDS = 512
/** The pause after a slice has timed out, in which the engine can compact the deleted keys. */
const TIMEOUT_REST_MS = 10_000
const SLOW: Pace = { share: 0.005, msMin: 400, msMax: 1_000 }
/** Writes can outrun a `SLOW` scan. It becomes `STEADY` if the family has grown this much since the range was measured. */
const GROWTH_BYTES = 64 * 2 ** 20
/** With 512 to 1,024 marks, one scan can divide 100 GB into ranges of the default size. */
const MARKS_MAX = 1_024

/**
 * Estimates the size and the middle key of this store's ranges. The engine knows only the size of whole column
 * families, so large ranges are scanned. A scan runs in short slices, each with its own cursor, so that it blocks
 * nothing.
 *
 * A scan that has counted more than the split size is *oversized*. Its marks already answer for the range, because
 * writes may keep it from ever reaching the end. They also answer for each part of the range that is still too large
 * after a split, so the data is scanned twice in all, and not once for each halving.
 */
export class SizeEstimator {
  readonly #engine: Engine
  readonly #clock: Clock
  readonly #alignSplitKey: (keySpace: KeySpaceName, key: Uint8Array) => Uint8Array | null
  readonly #families = new Map<KeySpaceName, { bytes: number; atMs: number }>()
  readonly #measured = new Map<string, RangeSize & { atMs: number; version: number }>()
  /** The size of each range's column family when the range was last measured, or else first scheduled. */
  readonly #baselines = new Map<string, number>()
  /** The applied index of each range when its last scan was scheduled. */
  readonly #indexes = new Map<string, number>()
  readonly #waiting: Scan[] = []
  #scan: Scan | null = null
  /** The oversized scans that are running or ended less than `KEEP_MS` ago. They run beside `#scan`, one at a time. */
  #oversized: Scan[] = []
  readonly #slices: BackgroundTask

  /**
   * @param alignSplitKey returns a nearby key at which the key space allows a range split, or null if it has none
   */
  constructor(
    engine: Engine,
    clock: Clock,
    alignSplitKey: (keySpace: KeySpaceName, key: Uint8Array) => Uint8Array | null,
  ) {
    this.#engine = engine
    this.#clock = clock
    this.#slices = new BackgroundTask(clock, () => this.#slice())
    this.#alignSplitKey = alignSplitKey
  }

  /**
   * Returns the estimated size and middle key of a range. Schedules a scan of the range if the estimate is missing or
   * stale.
   * @param index the range's applied index. The estimate does not become stale while that stays the same.
   * @param splitBytes the size above which the range must be split. An estimate above it may be a lower bound.
   */
  of(descriptor: RangeDescriptor, index: number, splitBytes = Number.POSITIVE_INFINITY): RangeSize {
    const { id, service, epoch } = descriptor
    const bytes = this.#bytesOf(service)
    const known = this.#measured.get(id)
    if (bytes < SCAN_BYTES_MIN) {
      this.#measured.delete(id)
      return { bytes, middle: null }
    }
    const valid = known !== undefined && known.version === epoch.version
    // A range that cannot split, such as one huge queue, is scanned as much less often as its scan is longer.
    const factor = known?.middle === null ? Math.max(1, Math.min(known.bytes, bytes) / splitBytes) : 1
    const isOld =
      valid &&
      (this.#clock.monotonic() - known.atMs > factor * KEEP_MS || this.#hasGrown(descriptor, factor * KEEP_BYTES))
    const isStale = !valid || (isOld && this.#indexes.get(id) !== index)
    if (!isStale) return known
    let isBeingScanned = false
    for (const scan of this.#oversized) {
      if (!covers(scan.descriptor, descriptor) || this.#isExpired(scan)) continue
      const size = this.#partOf(scan, descriptor)
      if (size.bytes > splitBytes && size.middle !== null) return size
      isBeingScanned ||= scan.endedMs === null && (descriptor.end === undefined || isBefore(scan, descriptor.end))
    }
    if (!isBeingScanned) this.#scheduleScan(descriptor, index, splitBytes)
    return valid ? known : UNMEASURED
  }

  #isExpired({ endedMs }: Scan): boolean {
    return endedMs !== null && this.#clock.monotonic() - endedMs > KEEP_MS
  }

  /**
   * Returns an upper bound on a range's size, for deciding on merges. An unscanned range counts as its whole column
   * family, so that a large range is never merged as if it were empty.
   */
  upperBoundOf(descriptor: RangeDescriptor, index: number, splitBytes?: number): RangeSize {
    const size = this.of(descriptor, index, splitBytes)
    return size === UNMEASURED ? { bytes: this.#bytesOf(descriptor.service), middle: null } : size
  }

  #bytesOf(keySpace: KeySpaceName): number {
    const nowMs = this.#clock.monotonic()
    const known = this.#families.get(keySpace)
    if (known !== undefined && nowMs - known.atMs < FAMILY_MS) return known.bytes
    const bytes = this.#engine.bytes(keySpace)
    this.#families.set(keySpace, { bytes, atMs: nowMs })
    return bytes
  }

  /** Measures the range's size immediately by scanning its keys, which takes up to half of a core. */
  async measure(descriptor: RangeDescriptor): Promise<RangeSize> {
    const clock = this.#clock
    const scan = createScan(descriptor, 1, Number.POSITIVE_INFINITY)
    while (!this.#slices.isStopped) {
      const beganMs = clock.monotonic()
      if (this.#step(scan)) return this.#partOf(scan, descriptor)
      await sleep(clock, restMs(AWAITED, clock.monotonic() - beganMs))
    }
    return UNMEASURED
  }

  stop(): void {
    this.#slices.stop()
    this.#waiting.length = 0
    this.#scan = null
    this.#oversized = []
  }

  #scheduleScan(descriptor: RangeDescriptor, index: number, splitBytes: number): void {
    const same = (other: Scan | null) => other?.descriptor.id === descriptor.id
    if (same(this.#scan) || this.#waiting.some(same)) return
    if (!this.#baselines.has(descriptor.id)) this.#baselines.set(descriptor.id, this.#bytesOf(descriptor.service))
    this.#indexes.set(descriptor.id, index)
    this.#waiting.push(createScan(descriptor, 2 ** 20, splitBytes))
    this.#slices.wake(SLOW.msMin)
  }

  #slice(): number | null {
    const beganMs = this.#clock.monotonic()
    this.#oversized = this.#oversized.filter((each) => !this.#isExpired(each))
    const oversized = this.#oversized.find(({ endedMs }) => endedMs === null)
    if (oversized !== undefined && this.#periodicStep(oversized)) this.#end(oversized)
    const scan = (this.#scan ??= this.#waiting.shift() ?? null)
    if (scan === null && oversized === undefined) return null
    // The ranges that wait for this scan count too.
    const isGrowing = scan !== null && [scan, ...this.#waiting].some(({ descriptor }) => this.#hasGrown(descriptor))
    if (scan !== null) {
      if (this.#periodicStep(scan)) this.#end(scan)
      if (scan.bytes > scan.splitBytes) this.#oversized.push(scan)
      if (scan.bytes > scan.splitBytes || scan.endedMs !== null) this.#scan = null
    }
    const pace = isGrowing || oversized !== undefined ? STEADY : SLOW
    return restMs(pace, this.#clock.monotonic() - beganMs)
  }

  #hasGrown({ id, service }: RangeDescriptor, bytes = GROWTH_BYTES): boolean {
    return this.#bytesOf(service) - (this.#baselines.get(id) ?? 0) >= bytes
  }

  #periodicStep(scan: Scan): boolean {
    if (this.#clock.monotonic() < scan.resumeMs) return false
    try {
      return this.#step(scan, PERIODIC_SCAN_MS_MAX)
    } catch (error) {
      if (!(error instanceof ScanTimeout)) throw error
      scan.resumeMs = this.#clock.monotonic() + TIMEOUT_REST_MS
      return false
    }
  }

  /** Continues scanning the range's keys for a short, bounded time. Returns true at the end of the range. */
  #step(scan: Scan, msMax?: number): boolean {
    const { service, end } = scan.descriptor
    const untilMs = this.#clock.monotonic() + SCAN_STEP_MS
    let records = 0
    for (const { key, value } of rowsOf(this.#engine.cursor(service, { start: scan.from, end }, { msMax }))) {
      if (records >= SLICE_RECORDS || (records % 32 === 31 && this.#clock.monotonic() >= untilMs)) return false
      this.#count(scan, key, value.length)
      scan.from = keyAfter(key)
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

  #end(scan: Scan): void {
    const { id, service, epoch } = scan.descriptor
    scan.endedMs = this.#clock.monotonic()
    this.#baselines.set(id, this.#bytesOf(service))
    // An oversized scan can end after the range has been split and measured again.
    if ((this.#measured.get(id)?.version ?? 0) > epoch.version) return
    this.#measured.set(id, { ...this.#partOf(scan, scan.descriptor), atMs: scan.endedMs, version: epoch.version })
  }

  /** Returns what a scan has counted within a range that it covers. That is exact for the scanned range itself. */
  #partOf({ marks, bytes }: Scan, { service, start, end }: RangeDescriptor): RangeSize {
    const first = start === undefined ? 0 : firstMarkFrom(marks, start)
    const last = end === undefined ? marks.length : firstMarkFrom(marks, end)
    const [low, high] = [marks[first]?.before ?? bytes, marks[last]?.before ?? bytes]
    for (const { key, before } of marks.slice(first, last)) {
      if (before < (low + high) / 2) continue
      const cut = this.#alignSplitKey(service, key)
      if (cut !== null && (start === undefined || compareBytes(cut, start) > 0))
        return { bytes: high - low, middle: cut }
    }
    return { bytes: high - low, middle: null }
  }
}

function createScan(descriptor: RangeDescriptor, markEvery: number, splitBytes: number): Scan {
  return {
    descriptor,
    from: descriptor.start,
    bytes: 0,
    marks: [],
    markEvery,
    splitBytes,
    endedMs: null,
    resumeMs: Number.NEGATIVE_INFINITY,
  }
}

function covers(whole: RangeDescriptor, part: RangeDescriptor): boolean {
  if (whole.service !== part.service || compareStarts(whole, part) > 0) return false
  return whole.end === undefined || (part.end !== undefined && compareBytes(part.end, whole.end) <= 0)
}

function isBefore({ from }: Scan, key: Uint8Array): boolean {
  return from === undefined || compareBytes(from, key) < 0
}

/** Returns the position of the first mark at or after `key`, by binary search. */
function firstMarkFrom(marks: Scan['marks'], key: Uint8Array): number {
  let [low, high] = [0, marks.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (compareBytes(marks[middle]!.key, key) < 0) low = middle + 1
    else high = middle
  }
  return low
}
