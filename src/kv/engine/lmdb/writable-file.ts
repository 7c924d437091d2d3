import { closeSync, fstatSync, ftruncateSync, openSync, statSync } from 'node:fs'
import { constants } from 'node:os'
import { join } from 'node:path'
import type { Transaction } from 'lmdb'
import { DamagedStoreError } from '../damage.ts'
import { FAMILIES } from '../engine.ts'
import { type Environment, openEnvironment } from './environment.ts'
import { withoutExit } from './exit-barrier.ts'
import { InternalKeys } from './internal-keys.ts'
import { PageFile } from './page-file.ts'
import { type FreePages, PageSource } from './page-source.ts'
import { SIGNAL } from './signals.ts'
import { SizeMarker } from './size-marker.ts'
import { isRolledBack, readFreePages, readMetas, readState, rootSlot, type State } from './state.ts'
import { Tree } from './tree.ts'
import { WriteGuard, WriteObstacle } from './write-guard.ts'

/** Long lists of free pages are not read after every commit, but at this average number of pages per commit. */
const FREE_PAGES_PER_COMMIT = 1_024
const PINS_MAX = 64

/** The means of writing in a transaction. */
export interface Writing {
  keys: InternalKeys
  tree(family: number): Tree
}

/** LMDB's file, open for writing. LMDB gets to see only the pages that were checked just before. */
export class WritableFile {
  readonly file: PageFile
  readonly #path: string
  readonly #native: Environment
  readonly #signals: Int32Array
  readonly #length: SizeMarker
  readonly #lock: { descriptor: number; bytes: number }
  /** The latest committed state, and its number among those that this process has seen, which wraps at 32 bits. */
  state!: State
  serial: number
  free: FreePages | null = null
  #freeDue = 0
  /** The bytes from which the state was read. */
  #journal: { at: number; bytes: Buffer }[] = []
  /** Read transactions that keep LMDB from reusing the pages of a state, and of all later ones. The oldest is first. */
  readonly #pins: { serial: number; transaction: Transaction }[] = []

  constructor({ path, mapBytes, signals }: { path: string; mapBytes: number; signals: Int32Array }, serial: number) {
    this.#native = openEnvironment(path, { mapBytes, families: FAMILIES })
    this.#signals = signals
    this.serial = serial
    this.#path = join(path, 'data.mdb')
    this.file = new PageFile(this.#path, 'r+')
    this.#length = new SizeMarker(path)
    const descriptor = openSync(join(path, 'lock.mdb'), 'r+')
    this.#lock = { descriptor, bytes: fstatSync(descriptor).size }
    this.reload()
  }

  /** Runs a transaction, and blocks until it is durable. If it throws WriteObstacle, nothing was written. */
  commit(work: (writing: Writing) => void): void {
    this.checkUnchanged()
    this.#pin()
    const { environment, internal, databases } = this.#native
    const { state } = this
    const source = new PageSource(this.file, state, this.free)
    const trees: Tree[] = []
    const newTree = (family: number) => {
      const root = rootSlot(state, state.trees[family]!)
      return new Tree(databases[family]!, root && new WriteGuard(family, source, root))
    }
    const transact = () => {
      if (environment.getWriteTxnId() !== state.transaction + 1) throw new WriteObstacle('its lock file is damaged')
      const keys = new InternalKeys(internal, state.internal)
      work({ keys, tree: (family) => (trees[family] ??= newTree(family)) })
      keys.seal(state.transaction + 1)
    }
    withoutExit(this.#signals, () => environment.transactionSync(transact))
    this.serial = (this.serial + 1) | 0
    this.reload()
    if (this.state.lastPage !== state.lastPage) this.#length.record()
    if (this.state.transaction !== state.transaction + 1)
      throw new DamagedStoreError('lost-writes', 'data.mdb has lost the transaction that was just written')
  }

  /** Throws if the pages that every transaction uses have changed since they were read. */
  checkUnchanged(): void {
    const { file, state } = this
    const { size, nlink } = fstatSync(file.descriptor)
    const isLockCut = this.#restoreLock()
    if (size < this.#length.bytes) throw new DamagedStoreError('unreadable', 'data.mdb was truncated')
    for (const { at, bytes } of this.#journal) {
      const isPage = bytes.length === state.pageBytes
      const now = isPage
        ? file.readPage(at / bytes.length, bytes.length)
        : file.read(at, Buffer.allocUnsafe(bytes.length))
      if (now.equals(bytes)) continue
      if (isRolledBack(file, state)) throw new DamagedStoreError('lost-writes', 'data.mdb was rolled back')
      throw new WriteObstacle(`page ${Math.floor(at / state.pageBytes)} is damaged`)
    }
    if (nlink === 0) throw new WriteObstacle('it was deleted or replaced')
    if (isLockCut) throw new WriteObstacle('its lock file is damaged')
    if (state.flaw !== null) throw new WriteObstacle(state.flaw)
  }

  /** Throws if the path leads to another database by now. A rewrite would destroy that one. */
  checkNotReplaced(): void {
    const own = fstatSync(this.file.descriptor)
    const { dev, ino } = statSync(this.#path, { throwIfNoEntry: false }) ?? own
    const isOverwritten = (readMetas(this.file)[1]?.transaction ?? 0) > this.state.transaction
    if (dev !== own.dev || ino !== own.ino || isOverwritten)
      throw new Error(`"${this.#path}" was replaced while it was open; restart the node to use the new file`)
  }

  /** Reads the state from the file. Call it after writing to the file directly. */
  reload(): void {
    const { file } = this
    file.recycle()
    this.#journal = []
    file.journal = this.#journal
    try {
      this.state = readState(file)
      const { transaction, lastPage } = this.state
      if (transaction < this.#freeDue) return
      const free = readFreePages(file, this.state)
      if (free === null) this.state.flaw = 'the list of free pages is damaged'
      else this.free = { transaction, pages: free.pages }
      this.#freeDue = transaction + Math.floor(((free?.count ?? 0) + lastPage / 64) / FREE_PAGES_PER_COMMIT)
    } finally {
      file.journal = null
    }
  }

  /** Returns LMDB's table of readers. */
  readers(): string {
    this.#unpin()
    this.#native.environment.resetReadTxn()
    return this.#native.environment.readerList()
  }

  close(): void {
    this.#restoreLock()
    for (const { transaction } of this.#pins.splice(0)) transaction.done()
    void this.#native.environment.close()
    closeSync(this.#lock.descriptor)
    this.#length.close()
    this.file.close()
  }

  /** LMDB maps its lock file, so a truncated one would kill the process. Returns whether it was truncated. */
  #restoreLock(): boolean {
    const { descriptor, bytes } = this.#lock
    if (fstatSync(descriptor).size >= bytes) return false
    ftruncateSync(descriptor, bytes)
    return true
  }

  /** Protects the previous state if it is still read. LMDB preserves it until this commit, and so does a new reader. */
  #pin(): void {
    const { environment } = this.#native
    this.#unpin()
    if (Atomics.load(this.#signals, SIGNAL.oldestState) === this.serial) return
    if (this.#pins.length >= PINS_MAX) this.#pins.pop()!.transaction.done()
    try {
      environment.resetReadTxn()
      this.#pins.push({ serial: this.serial - 1, transaction: environment.useReadTransaction() })
      environment.resetReadTxn()
    } catch (error) {
      if ((error as { code?: number }).code === constants.errno.ENOMEM) throw error
      throw new WriteObstacle(`its lock file is damaged (${(error as Error).message})`)
    }
  }

  #unpin(): void {
    const oldest = Atomics.load(this.#signals, SIGNAL.oldestState)
    const pins = this.#pins
    while (pins.length > 0 && (((pins[1]?.serial ?? this.serial) - oldest) | 0) <= 0) pins.shift()!.transaction.done()
  }
}
