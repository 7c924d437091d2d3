import { open, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock } from '../../../base/clock.ts'

/** A handle for syncing an SST file to disk while RocksDB is still writing it. */
export interface GrowingFile {
  stat(): Promise<{ size: number }>
  datasync(): Promise<void>
  close(): Promise<void>
}

export interface WritebackOptions {
  /** The RocksDB database directory. */
  folder: string
  clock: Clock
  /** Lists the files of a directory. Tests can replace this function. */
  list?: (folder: string) => Promise<string[]>
  openFile?: (path: string) => Promise<GrowingFile>
}

/** The interval between two syncs of an SST file that RocksDB is still writing, in ms. */
const ROUND_MS = 50
/**
 * SST files are synced to disk periodically while RocksDB writes them. A file that has not grown for this many periods
 * is considered complete.
 */
const IDLE_ROUNDS = 20
/** RocksDB starts to write SST files after about this many bytes of write-ahead log. */
const BEGIN_BYTES = 4 * 1024 * 1024
/** If less than this is written between two syncs, a new SST file is too rare to keep polling for one. */
const BUSY_BYTES = 16 * 1024

interface Growing {
  file: GrowingFile
  synced: number
  still: number
}

/**
 * Syncs the SST files that RocksDB writes in the background in small increments. RocksDB itself syncs a file only when
 * it is complete, up to 64 MiB in one go. During large compactions that delays the write-ahead log's sync, and with it
 * acknowledgements, by half a second. The binding does not expose RocksDB's `bytes_per_sync`, which would do the same.
 *
 * Errors are ignored here, because RocksDB syncs the same file and gets the same error.
 */
export class Writeback {
  readonly #options: Required<WritebackOptions>
  /**
   * Maps each SST file's name to how much of it has been synced to disk. Null means that the file needs no syncing,
   * because it is complete or existed before the first directory scan.
   */
  #files: Map<string, Growing | null> | null = null
  #bytes = 0
  #stopTimer: (() => void) | null = null
  #round: Promise<void> = Promise.resolve()
  #running = false
  #stopped = false

  constructor(options: WritebackOptions) {
    this.#options = { list: readdir, openFile: (path) => open(path, 'r'), ...options }
  }

  /**
   * Counts the bytes added to RocksDB's write-ahead log, to predict when RocksDB will begin to write new SST files. At
   * that point, it starts syncing those files to disk in the background.
   */
  wrote(bytes: number): void {
    this.#bytes += bytes
    if (this.#bytes < BEGIN_BYTES || this.#running || this.#stopped) return
    this.#bytes = 0
    this.#running = true
    this.#next()
  }

  async stop(): Promise<void> {
    this.#stopped = true
    this.#stopTimer?.()
    await this.#round
    for (const growing of this.#files?.values() ?? []) await growing?.file.close().catch(ignore)
  }

  #next(): void {
    this.#stopTimer = this.#options.clock.after(ROUND_MS, () => {
      this.#round = this.#syncGrowing().then((grows) => {
        this.#running = grows && !this.#stopped
        if (this.#running) this.#next()
      })
    })
  }

  /** Syncs the SST files that have grown. Returns false if RocksDB is no longer writing any. */
  async #syncGrowing(): Promise<boolean> {
    const { folder, list } = this.#options
    const names = await list(folder).catch((): string[] => [])
    const before = this.#files
    const files = new Map<string, Growing | null>()
    for (const name of names) {
      if (name.endsWith('.sst')) files.set(name, before === null ? null : (before.get(name) ?? null))
    }
    this.#files = files
    if (before === null) return true
    for (const [name, growing] of before) if (!files.has(name)) await growing?.file.close().catch(ignore)
    let grows = this.#bytes >= BUSY_BYTES
    this.#bytes = 0
    for (const name of files.keys()) {
      if (before.has(name) && files.get(name) === null) continue
      if (this.#stopped) break
      files.set(name, await this.#sync(join(folder, name), files.get(name)!))
      grows ||= files.get(name) !== null
    }
    return grows
  }

  /** Syncs one file. Files are synced one at a time, to leave libuv's threads free for other I/O. */
  async #sync(path: string, known: Growing | null): Promise<Growing | null> {
    let growing = known
    try {
      growing ??= { file: await this.#options.openFile(path), synced: 0, still: 0 }
      const { size } = await growing.file.stat()
      if (size > growing.synced) {
        await growing.file.datasync()
        growing.synced = size
        growing.still = 0
      } else if (++growing.still >= IDLE_ROUNDS) {
        await growing.file.close()
        return null
      }
      return growing
    } catch {
      await growing?.file.close().catch(ignore)
      return null
    }
  }
}

function ignore(): void {}
