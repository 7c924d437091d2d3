import { startWorker } from '../../../base/io/start-worker.ts'
import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import { restMs, STEADY } from '../../../base/scheduling/rest.ts'
import type { Clock } from '../../../base/time/clock.ts'
import { isBulk } from '../../key-spaces.ts'
import type { Bounds } from '../engine.ts'
import type { Erasures, FamilySpan } from './erasures.ts'
import type { DatabaseFiles } from './files.ts'
import { INTERNAL_FAMILY } from './layout.ts'
import { COLUMN_NAMES, type ColumnName, garbageBytesMin, reclaimBytesMin, type TuningOptions } from './tuning.ts'

/** A scan that could not read its first `rows` within `msMax`. */
export interface SlowScan extends Bounds {
  rows: number
  msMax: number
}

export interface PassWork {
  /** The family to measure and, if enough of it is garbage, to compact. */
  family: ColumnName | null
  /** If this scan of the family is still slow, the family is compacted however little of it is garbage. */
  slowScan?: SlowScan | undefined
  /** True if much of the family has been deleted. The tombstones may all be in its memtable. */
  hasShrunk?: boolean
  /** The spans whose old values must leave the disk. A pass has either these or a family. */
  spans: readonly FamilySpan[]
  /** True if the disk is nearly full. The pass then first trims the write-ahead log. */
  urgent: boolean
  /** The scan of the family ends without a result when this is set to 1. */
  stopScan: Int32Array
}

/** The `workerData` of `reclaim-worker.ts`. */
export interface PassRequest extends PassWork {
  /** The families that have never been written. They keep no log, so they need no flush. */
  unused: readonly ColumnName[]
  handle: bigint
  directory: string
  tuning: TuningOptions
  /** The pass ends early when this is set to 1. */
  stop: Int32Array
}

export interface PassResult {
  scanMs: number
  outcome: 'unneeded' | 'compacted' | 'failed'
}

export interface ReclaimerOptions {
  clock: Clock
  tuning: TuningOptions
  files(): DatabaseFiles
  /** The garbage collector of the values that several keys share. */
  shared: { readonly bytes: number; readonly running: boolean; collect(): void }
  erasures: Pick<Erasures, 'release' | 'isDue' | 'run'>
  /** Resolves to null if the pass had neither a family nor spans, was stopped or threw. Never rejects. */
  runPass(work: PassWork): Promise<PassResult | null>
}

const TICK_MS = 1_000
/** A family whose files change is being compacted by RocksDB anyway. On a roomy disk, they must be stable this long. */
const STABLE_MS = 5_000
/** The pace of a subject's checks bounds the reads. After padding, `paddedMsMin` applies, which bounds the extra writes. */
const PACES = {
  roomy: { share: 1 / 101, msMin: 10_000, msMax: 1_800_000, paddedMsMin: 60_000 },
  urgent: { share: 0.2, msMin: 2_000, msMax: 60_000, paddedMsMin: 8_000 },
}
/** On a nearly full disk, an unchanged subject is checked again after this time, because a compaction may now fit. */
const RECHECK_MS = 20_000
/** A pass that fails counts as a check of this cost, so it is repeated after 20 s at the earliest. */
const FAILURE_COST_MS = 5_000
/** The pause after a pass that erased spans, which bounds the extra writes while purges keep arriving. */
const ERASE_REST_MS = 15_000
/** A call of `hurry` lasts this long. The store repeats it while the disk is nearly full. */
const URGENT_MS = 2_000
/** A family is checked without the rest after its last scan once this fraction of its messages' bytes is deleted. */
const SHRUNK_SHARE = 1 / 8

/** A column family, or the shared values. */
interface Subject {
  bytes: number
  resizedMs: number
  /** True if it may have gained garbage since its last check began. */
  dirty: boolean
  checkedMs: number
  costMs: number
  padded: boolean
  /** The last scan that has timed out since its last check began. */
  slowScan?: SlowScan | undefined
  /** The reported size of its messages, and the highest since the last check for which it had shrunk. */
  liveBytes: number
  peakBytes: number
  /** True while that size falls quickly, as during a drain. */
  isShrinking: boolean
}

/**
 * Decides when to return the space of deleted data to the disk. RocksDB flushes, compacts and trims its log only as new
 * writes fill its memtables. Deletions are too small to do that, so an idle or full node would keep the space.
 *
 * The garbage of a bulk family is known from {@link Erasures}. That of the others is found by a scan. A scan of
 * gigabytes is followed by a long rest, which ends when the family's messages are reported to have shrunk.
 *
 * One pass runs at a time. Nothing runs before the first write, so commands that only read a database leave it unchanged.
 */
export class Reclaimer {
  readonly #options: ReclaimerOptions
  readonly #families = new Map(COLUMN_NAMES.map((name) => [name, newSubject()]))
  readonly #shared = newSubject()
  #collectingSinceMs: number | null = null
  #urgentUntilMs = Number.NEGATIVE_INFINITY
  #logDueMs = Number.NEGATIVE_INFINITY
  #eraseDueMs = Number.NEGATIVE_INFINITY
  #pass: Promise<void> | null = null
  readonly #stopScan = new Int32Array(new SharedArrayBuffer(4))
  readonly #ticks: BackgroundTask

  constructor(options: ReclaimerOptions) {
    this.#options = options
    this.#ticks = new BackgroundTask(options.clock, () => void this.#tick())
  }

  onWritten(family: ColumnName): void {
    this.#families.get(family)!.dirty = true
    if (family !== INTERNAL_FAMILY) this.#shared.dirty = true
    this.#ticks.wake(TICK_MS)
  }

  onSlowScan(family: ColumnName, scan: SlowScan): void {
    this.#families.get(family)!.slowScan = scan
    this.#ticks.wake(TICK_MS)
  }

  onLiveBytes(family: ColumnName, bytes: number): void {
    const subject = this.#families.get(family)!
    subject.isShrinking = subject.liveBytes - bytes >= garbageBytesMin(this.#options.tuning, false)
    subject.liveBytes = bytes
    subject.peakBytes = Math.max(subject.peakBytes, bytes)
  }

  /** Reports that the disk is nearly full. */
  hurry(): void {
    this.#urgentUntilMs = this.#options.clock.monotonic() + URGENT_MS
    this.#ticks.wake(TICK_MS)
  }

  /** Starts no further pass, and resolves when the current one has ended. */
  async stop(): Promise<void> {
    this.#ticks.stop()
    await this.#pass
  }

  #tick(): void {
    this.#ticks.hurry(TICK_MS)
    const nowMs = this.#options.clock.monotonic()
    const urgent = nowMs < this.#urgentUntilMs
    const { families, logBytes } = this.#options.files()
    for (const [name, subject] of this.#families) resize(subject, families[name]?.bytes ?? 0, nowMs)
    this.#collectShared(nowMs, urgent)
    const { erasures, tuning } = this.#options
    void erasures.release()
    const shrunk = COLUMN_NAMES.find((name) => this.#hasShrunk(name, nowMs, urgent))
    Atomics.store(this.#stopScan, 0, this.#pass !== null && shrunk !== undefined ? 1 : 0)
    if (this.#pass !== null) return
    if (nowMs >= this.#eraseDueMs && erasures.isDue(garbageBytesMin(tuning, urgent), urgent)) {
      this.#pass = this.#erase(urgent)
      return
    }
    const due = [...this.#families].filter(
      ([name, subject]) => !isBulk(name) && this.#isDue(subject, nowMs, urgent, name),
    )
    const family = shrunk ?? due.sort(([, a], [, b]) => a.checkedMs - b.checkedMs)[0]?.[0] ?? null
    const isLogDue = urgent && logBytes >= reclaimBytesMin(tuning) && nowMs >= this.#logDueMs
    if (family === null && !isLogDue) return
    this.#pass = this.#runPass(family, urgent, shrunk !== undefined).then(() => {
      this.#pass = null
      this.#logDueMs = this.#options.clock.monotonic() + PACES.urgent.msMin
    })
  }

  /** On a roomy disk, a pass waits for the end of a drain, which it would slow. */
  #hasShrunk(family: ColumnName, nowMs: number, urgent: boolean): boolean {
    const { bytes, liveBytes, peakBytes, isShrinking, padded, checkedMs } = this.#families.get(family)!
    if (peakBytes - liveBytes <= SHRUNK_SHARE * peakBytes || (isShrinking && !urgent)) return false
    if (padded && nowMs - checkedMs < PACES[urgent ? 'urgent' : 'roomy'].paddedMsMin) return false
    return Math.min(bytes, peakBytes - liveBytes) >= garbageBytesMin(this.#options.tuning, urgent, family)
  }

  #isDue(
    { bytes, resizedMs, dirty, checkedMs, costMs, padded, slowScan }: Subject,
    nowMs: number,
    urgent: boolean,
    family?: ColumnName,
  ): boolean {
    if (slowScan !== undefined && nowMs - checkedMs >= PACES.roomy.paddedMsMin) return true
    if (bytes < garbageBytesMin(this.#options.tuning, urgent, family)) return false
    if (!dirty && !(urgent && nowMs - checkedMs >= RECHECK_MS)) return false
    const pace = PACES[urgent ? 'urgent' : 'roomy']
    if (nowMs - checkedMs < restMs(pace, costMs, padded ? pace.paddedMsMin : pace.msMin)) return false
    return urgent || nowMs - resizedMs >= STABLE_MS
  }

  async #erase(urgent: boolean): Promise<void> {
    const { erasures, runPass, clock } = this.#options
    const work = { family: null, urgent, stopScan: this.#stopScan }
    await erasures.run(async (spans) => (await runPass({ ...work, spans }))?.outcome === 'compacted')
    this.#eraseDueMs = clock.monotonic() + ERASE_REST_MS
    this.#pass = null
  }

  async #runPass(family: ColumnName | null, urgent: boolean, hasShrunk: boolean): Promise<void> {
    const subject = family === null ? newSubject() : this.#families.get(family)!
    const { slowScan } = subject
    subject.dirty = false
    subject.slowScan = undefined
    if (hasShrunk) subject.peakBytes = subject.liveBytes
    const result = await this.#options.runPass({
      family,
      urgent,
      spans: [],
      slowScan,
      hasShrunk,
      stopScan: this.#stopScan,
    })
    subject.checkedMs = this.#options.clock.monotonic()
    subject.costMs = result === null || result.outcome === 'failed' ? FAILURE_COST_MS : result.scanMs
    subject.padded = result?.outcome !== 'unneeded'
    // A compaction may have missed the latest deletions, and one that failed may succeed when more space is free.
    // A scan that was stopped has no result.
    if (subject.padded || Atomics.load(this.#stopScan, 0) !== 0) subject.dirty = true
  }

  #collectShared(nowMs: number, urgent: boolean): void {
    const { shared } = this.#options
    const subject = this.#shared
    resize(subject, shared.bytes, nowMs)
    if (shared.running) return
    if (this.#collectingSinceMs !== null) {
      subject.checkedMs = nowMs
      subject.costMs = (nowMs - this.#collectingSinceMs) * STEADY.share
      this.#collectingSinceMs = null
    }
    if (!this.#isDue(subject, nowMs, urgent)) return
    subject.dirty = false
    this.#collectingSinceMs = nowMs
    shared.collect()
  }
}

/** Runs one pass on a new thread. */
export function runPassOnThread(request: PassRequest): Promise<PassResult | null> {
  return new Promise((resolve) => {
    let result: PassResult | null = null
    startWorker(new URL('./reclaim-worker.ts', import.meta.url), 'reclaim', request)
      .on('message', (message: PassResult) => (result = message))
      .on('error', (error: Error) =>
        process.emitWarning(`Cannot reclaim the disk space of deleted data: ${error.message}`),
      )
      .on('exit', () => resolve(result))
  })
}

/** A subject starts dirty, because the database may hold garbage from before it was opened. */
function newSubject(): Subject {
  return {
    bytes: 0,
    resizedMs: 0,
    dirty: true,
    checkedMs: -Number.MAX_VALUE,
    costMs: 0,
    padded: false,
    liveBytes: 0,
    peakBytes: 0,
    isShrinking: false,
  }
}

function resize(subject: Subject, bytes: number, nowMs: number): void {
  if (bytes === subject.bytes) return
  subject.bytes = bytes
  subject.resizedMs = nowMs
}
