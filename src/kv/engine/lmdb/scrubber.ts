import { decodeNumber, encodeNumber } from '../disk/layout.ts'
import type { InternalKeys } from './internal-keys.ts'
import { SCRUBBED_KEY } from './layout.ts'
import { ScrubPass } from './scrub-pass.ts'
import type { StoreFile } from './store-file.ts'

/** This internal key exists, with an empty value, from a write that erases data until the end of the pass after it. */
export const SCRUB_DUE_KEY = Buffer.from('scrub-due')

const BLOCKED_POLL_MS = 1_000
const NOTHING = Buffer.alloc(0)

/** Decides when a {@link ScrubPass} runs, and remembers across restarts that one is due. */
export class Scrubber {
  readonly #store: StoreFile
  readonly #delayMs: number
  #pass: ScrubPass | null = null
  /** When the next pass may begin, or null if none is requested. */
  #dueMs: number | null = null

  /** @param delayMs the time from a request to the pass. A purge takes many writes, which then share one pass. */
  constructor(store: StoreFile, delayMs: number) {
    this.#store = store
    this.#delayMs = delayMs
    if (store.getInternal(SCRUB_DUE_KEY) !== undefined) this.#dueMs = performance.now() + delayMs
  }

  get hasWork(): boolean {
    return this.#pass !== null || this.#dueMs !== null
  }

  /** Requests a pass. Must be called in the write transaction that erases data. */
  request(keys: InternalKeys): void {
    keys.put(SCRUB_DUE_KEY, NOTHING)
    this.#dueMs ??= performance.now() + this.#delayMs
  }

  /** Does one step, and returns the least time in ms until the next. Throws LayoutError or WriteObstacle at damage. */
  step(): number {
    const store = this.#store
    const waitMs = this.#pass === null ? this.#dueMs! - performance.now() : 0
    if (waitMs > 0) return Math.min(waitMs, BLOCKED_POLL_MS)
    store.current.checkUnchanged()
    if (this.#pass === null) {
      this.#dueMs = null
      this.#pass = new ScrubPass(store.current.file, store.current.state, decodeNumber(store.getInternal(SCRUBBED_KEY)))
    }
    const { transaction } = this.#pass
    const progress = this.#pass.step(store.current.state, oldestReader(store.current.readers()))
    store.current.reload()
    if (progress === 'working') return 0
    if (progress === 'blocked') {
      // LMDB also preserves the state before the latest commit, and an idle node makes no further commit.
      store.tryCommit(() => {})
      return Math.min(this.#delayMs, BLOCKED_POLL_MS)
    }
    this.#pass = null
    store.tryCommit(({ keys }) => {
      keys.put(SCRUBBED_KEY, encodeNumber(transaction))
      if (this.#dueMs === null) keys.remove(SCRUB_DUE_KEY)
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
