import { join } from 'node:path'
import { decodeNumber, encodeNumber } from '../disk/layout.ts'
import { DataFile, LayoutError } from './data-file.ts'
import type { Environment } from './environment.ts'
import { ScrubPass } from './scrub-pass.ts'

/** This internal key exists, with an empty value, from a write that erases data until the end of the pass after it. */
export const SCRUB_DUE_KEY = Buffer.from('scrub-due')
/** This internal key holds the LMDB transaction at which the last complete pass began (u64 BE). */
export const SCRUBBED_KEY = Buffer.from('scrubbed')

const BLOCKED_POLL_MS = 1_000
const NOTHING = Buffer.alloc(0)

export interface ScrubberOptions extends Pick<Environment, 'environment' | 'internal'> {
  path: string
  /** The time from a request to the pass. A purge takes many writes, which then share one pass. */
  delayMs: number
  /** Runs `work` in a write transaction. */
  commit(work: () => void): void
  /** Called if the file's pages cannot be parsed. No further pass runs until the next start. */
  onDamage(): void
}

/** Decides when a {@link ScrubPass} runs, and remembers across restarts that one is due. */
export class Scrubber {
  readonly #options: ScrubberOptions
  readonly #file: DataFile
  #pass: ScrubPass | null = null
  /** When the next pass may begin, or null if none is requested. */
  #dueMs: number | null = null
  #isDamaged = false

  constructor(options: ScrubberOptions) {
    this.#options = options
    this.#file = new DataFile(join(options.path, 'data.mdb'))
    if (options.internal.doesExist(SCRUB_DUE_KEY)) this.#dueMs = performance.now() + options.delayMs
  }

  get hasWork(): boolean {
    return !this.#isDamaged && (this.#pass !== null || this.#dueMs !== null)
  }

  /** Requests a pass. Must be called in the write transaction that erases data. */
  request(): void {
    this.#options.internal.putSync(SCRUB_DUE_KEY, NOTHING)
    this.#dueMs ??= performance.now() + this.#options.delayMs
  }

  /** Does one step, and returns the least time in ms until the next. */
  step(): number {
    try {
      return this.#step()
    } catch (error) {
      if (!(error instanceof LayoutError)) throw error
      this.#isDamaged = true
      this.#options.onDamage()
      return 0
    }
  }

  close(): void {
    this.#file.close()
  }

  #step(): number {
    const { environment, internal, commit, delayMs } = this.#options
    if (this.#pass === null) {
      const waitMs = this.#dueMs! - performance.now()
      if (waitMs > 0) return Math.min(waitMs, BLOCKED_POLL_MS)
      this.#dueMs = null
      this.#pass = new ScrubPass(this.#file, decodeNumber(internal.get(SCRUBBED_KEY)))
    }
    const { transaction } = this.#pass
    environment.resetReadTxn()
    const progress = this.#pass.step(oldestReader(environment.readerList()))
    if (progress === 'working') return 0
    if (progress === 'blocked') {
      // LMDB also preserves the state before the latest commit, and an idle node makes no further commit.
      commit(() => internal.putSync(SCRUB_DUE_KEY, NOTHING))
      return Math.min(delayMs, BLOCKED_POLL_MS)
    }
    this.#pass = null
    commit(() => {
      internal.putSync(SCRUBBED_KEY, encodeNumber(transaction))
      if (this.#dueMs === null) internal.removeSync(SCRUB_DUE_KEY)
    })
    return 0
  }
}

/** Parses LMDB's table of readers. Each row has a process, a thread, and a transaction or "-" if the reader is idle. */
function oldestReader(table: string): number {
  const rows = table.split('\n').filter((row) => /\d/.test(row) && !row.endsWith('-'))
  // A row that cannot be parsed blocks the pass, which is the safe side.
  return Math.min(...rows.map((row) => Number(/ (\d+)$/.exec(row)?.[1] ?? 0)))
}
