import { errorMessage } from '../../../base/errors.ts'
import { FIRST_KEY, within } from '../bytes.ts'
import { type Damage, DamagedStoreError, DamageLog } from '../damage.ts'
import { HOLES_KEY, Holes } from '../disk/holes.ts'
import { FAMILIES } from '../engine.ts'
import { DELETIONS_KEY, decodeDeletions, deletionAt } from './deletions.ts'
import { inspect } from './inspect.ts'
import { CHUNK_BYTES, endOf, ROOT } from './layout.ts'
import type { PageFile } from './page-file.ts'
import { discardCopy, installCopy, isWorthShrinking, writeCopy } from './rewrite.ts'
import { SIGNAL } from './signals.ts'
import { damageOf, fileDamage, Snapshot } from './snapshot.ts'
import { getInternal, type State } from './state.ts'
import { WritableFile, type Writing } from './writable-file.ts'
import { WriteObstacle } from './write-guard.ts'

/** The most pages that are surveyed at startup: 32 MiB. */
const STARTUP_PAGES_MAX = 8_192
/** If a transaction meets more damaged records than this, the file is rewritten. */
const EXCISIONS_MAX = 16
/** Damage in a larger file is reported before the rewrite, so that a node that has replicas need not wait for it. */
const QUICK_REWRITE_PAGES_MAX = 32_768

export interface StoreFileOptions {
  path: string
  mapBytes: number
  /** The flags of `signals.ts`. */
  signals: Int32Array
  markerPath: string
  acceptLoss: boolean
  shrink: boolean
}

/** A new state for the readers. `free` is set if the free pages were read in this state. */
export interface Commit {
  state: State
  serial: number
  isNewFile: boolean
  free: Uint8Array | null
}

/** What the storage thread reports to the engine. */
export type Notice = Commit | { damage: Damage }

/** Keeps the database writable: it cuts out the damage that a transaction meets, and repeats the transaction. */
export class StoreFile {
  readonly #options: StoreFileOptions
  readonly #notify: (notice: Notice) => void
  /** It is replaced when the file is rewritten. */
  current: WritableFile
  commits = 0

  constructor(options: StoreFileOptions, notify: (notice: Notice) => void) {
    this.#options = options
    this.#notify = notify
    discardCopy(options.path)
    const found = inspect(options.path, options, STARTUP_PAGES_MAX)
    if (found !== null) {
      const { file, state, problem } = found
      // Older releases can leave inexact lists of free pages, so in their files only a lost record counts as damage.
      const shouldReport = state.hasChecksum
      if (problem !== null || (options.shrink && isWorthShrinking(options.path, state)))
        this.#rewrite(found, { problem, shouldReport }, () => file.close())
      else file.close()
    }
    this.current = new WritableFile(options, 0)
    this.#publish(true)
  }

  getInternal(key: Uint8Array): Uint8Array | undefined {
    return getInternal(this.current.state, key)
  }

  /** Runs a transaction once. It throws WriteObstacle at damage. */
  tryCommit(work: (writing: Writing) => void): void {
    this.current.commit(work)
    this.commits++
    this.#publish(false)
  }

  /** Runs a transaction, and blocks until it is durable. `work` may be called several times. */
  commit(work: (writing: Writing) => void): void {
    let obstacle = this.#isRewriteDue() ? null : this.#attempt(work)
    for (let count = 0; obstacle?.record && count < EXCISIONS_MAX; count++) {
      if (!this.#excise(obstacle.record)) break
      obstacle = this.#attempt(work)
    }
    if (obstacle === undefined) return
    const old = this.current
    old.checkNotReplaced()
    this.#rewrite(old, { problem: obstacle?.message ?? 'a page is damaged', shouldReport: obstacle !== null }, () => {
      // The copy can take minutes.
      old.checkNotReplaced()
      old.close()
    })
    this.current = new WritableFile(this.#options, (old.serial + 1) | 0)
    this.#publish(true)
    const again = this.#attempt(work)
    if (again !== undefined) throw new DamagedStoreError('unreadable', `a new data.mdb is damaged: ${again.message}`)
  }

  /** Reports damage that background work has met. The next call of {@link commit} rewrites the file. */
  reportDamage(problem: string): void {
    Atomics.store(this.#options.signals, SIGNAL.rewrite, 1)
    this.#notify({ damage: fileDamage(problem) })
  }

  #isRewriteDue(): boolean {
    if (Atomics.exchange(this.#options.signals, SIGNAL.rewrite, 0) === 0) return false
    try {
      // A file that was truncated or rolled back must not be copied.
      this.current.checkUnchanged()
    } catch (error) {
      if (!(error instanceof WriteObstacle)) throw error
    }
    return true
  }

  #attempt(work: (writing: Writing) => void): WriteObstacle | undefined {
    try {
      this.tryCommit(work)
      return undefined
    } catch (error) {
      if (error instanceof WriteObstacle) return error
      throw error
    }
  }

  /** Replaces one damaged record by a hole. Returns false if that takes a rewrite, as for a part of a long key. */
  #excise({ family, lmdbKey, loss }: NonNullable<WriteObstacle['record']>): boolean {
    if (!loss.isExact || lmdbKey.length > CHUNK_BYTES || !within(loss.start, { end: endOf(ROOT) })) return false
    const damage = damageOf(loss, { family: FAMILIES[family]!, node: ROOT, prefix: FIRST_KEY })
    const holes = new Holes(this.getInternal(HOLES_KEY))
    if (deletionAt(decodeDeletions(this.getInternal(DELETIONS_KEY)), family, damage.start!) === undefined) {
      holes.add(damage)
      this.#notify({ damage })
    }
    const obstacle = this.#attempt(({ keys, tree }) => {
      tree(family).remove(lmdbKey, false)
      keys.put(HOLES_KEY, holes.encode())
    })
    return obstacle === undefined
  }

  /**
   * `problem` is null if the file is only to shrink, which may fail. With `shouldReport` it is reported, unless the
   * lost records name it more precisely.
   */
  #rewrite(
    { file, state }: { file: PageFile; state: State },
    { problem, shouldReport }: { problem: string | null; shouldReport: boolean },
    close: () => void,
  ): void {
    const { path } = this.#options
    try {
      const snapshot = new Snapshot({ file, state, free: null, log: new DamageLog(), isSuspect: true })
      const unnamed = shouldReport && problem !== null ? [fileDamage(problem)] : []
      if (state.lastPage > QUICK_REWRITE_PAGES_MAX) for (const damage of unnamed) this.#notify({ damage })
      const lost = writeCopy(snapshot, this.#options)
      for (const damage of lost.length > 0 ? lost : unnamed) this.#notify({ damage })
      close()
      installCopy(path)
    } catch (cause) {
      // In the file of an older release, the problem may be just an inexact list of free pages.
      const message = `data.mdb is damaged (${problem}) and cannot be rewritten: ${errorMessage(cause)}`
      if (problem === null) return
      throw state.hasChecksum ? new DamagedStoreError('unreadable', message) : new Error(message)
    } finally {
      discardCopy(path)
    }
  }

  #publish(isNewFile: boolean): void {
    const { state, serial, free } = this.current
    this.#notify({ state, serial, isNewFile, free: free?.transaction === state.transaction ? free.pages.bits : null })
  }
}
