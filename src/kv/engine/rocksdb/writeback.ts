import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import type { Clock } from '../../../base/time/clock.ts'

/** A handle for syncing an SST file to disk while RocksDB is still writing it. */
export interface GrowingFile {
  stat(): Promise<{ size: number; nlink: number }>
  datasync(): Promise<void>
  close(): Promise<void>
}

export interface WritebackOptions {
  /** The RocksDB database directory. */
  folder: string
  clock: Clock
  /**
   * Returns a lower bound for the numbers of the files that RocksDB's running flushes and compactions write. It is above
   * every safe integer while none is running.
   */
  oldestOutput(): number
  /** Tests can replace this function. */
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
/** The search for new files ends after this many numbers without one. Log files and deleted files leave such gaps. */
const GAP_MAX = 16
/** The most files that are watched at a time. Each takes a file descriptor. */
const FILES_MAX = 64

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
 * RocksDB numbers its files consecutively, so new ones are found by trying the next numbers. Listing the directory would
 * take longer as the store grows. A file that the search misses is only synced later, by RocksDB.
 *
 * Errors are ignored here, because RocksDB syncs the same file and gets the same error.
 */
export class Writeback {
  readonly #options: Required<WritebackOptions>
  readonly #files = new Set<Growing>()
  /** The number after that of the newest file found. */
  #nextNumber = 0
  #bytes = 0
  readonly #syncs: BackgroundTask

  constructor(options: WritebackOptions) {
    this.#options = { openFile: (path) => open(path, 'r'), ...options }
    this.#syncs = new BackgroundTask(options.clock, async () => ((await this.#syncGrowing()) ? ROUND_MS : null))
  }

  /**
   * Counts the bytes added to RocksDB's write-ahead log, to predict when RocksDB will begin to write new SST files. At
   * that point, it starts syncing those files to disk in the background.
   */
  wrote(bytes: number): void {
    this.#bytes += bytes
    if (this.#bytes < BEGIN_BYTES || this.#syncs.state !== 'idle') return
    this.#bytes = 0
    this.#syncs.wake(ROUND_MS)
  }

  async stop(): Promise<void> {
    this.#syncs.stop()
    await this.#syncs.running
    for (const growing of this.#files) await growing.file.close().catch(ignore)
  }

  /** Syncs the SST files that have grown. Returns false if RocksDB is no longer writing any. */
  async #syncGrowing(): Promise<boolean> {
    const oldest = this.#options.oldestOutput()
    const isWriting = Number.isSafeInteger(oldest)
    const isBusy = this.#bytes >= BUSY_BYTES
    this.#bytes = 0
    if (isWriting) await this.#findNew(oldest)
    // Files are synced one at a time, to leave libuv's threads free for other I/O.
    for (const growing of this.#files) {
      if (this.#syncs.isStopped) break
      if (await sync(growing).catch(() => false)) continue
      this.#files.delete(growing)
      await growing.file.close().catch(ignore)
    }
    return isWriting || isBusy || this.#files.size > 0
  }

  async #findNew(oldest: number): Promise<void> {
    const { folder, openFile } = this.#options
    this.#nextNumber = Math.max(this.#nextNumber, oldest)
    for (let number = this.#nextNumber; number < this.#nextNumber + GAP_MAX && this.#files.size < FILES_MAX; number++) {
      const file = await openFile(join(folder, `${String(number).padStart(6, '0')}.sst`)).catch(ignore)
      if (file === undefined) continue
      this.#files.add({ file, synced: 0, still: 0 })
      this.#nextNumber = number + 1
    }
  }
}

/** Syncs a file if it has grown. Returns false once it is complete or deleted. */
async function sync(growing: Growing): Promise<boolean> {
  const { size, nlink } = await growing.file.stat()
  if (nlink === 0) return false
  if (size <= growing.synced) return ++growing.still < IDLE_ROUNDS
  await growing.file.datasync()
  growing.synced = size
  growing.still = 0
  return true
}

function ignore(): undefined {}
