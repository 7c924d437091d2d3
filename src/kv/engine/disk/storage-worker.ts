import type { MessagePort } from 'node:worker_threads'
import type { DamagedStoreError } from '../damage.ts'
import { DurableMarker } from './durable-marker.ts'
import { damageKindOf } from './errors.ts'
import { FORMAT, FORMAT_KEY } from './layout.ts'
import { checkOpened } from './open-checks.ts'

/**
 * The storage worker: the thread that writes groups of batches, because a synced write blocks until it is on disk.
 *
 * Each message from the engine is one group, and each reply confirms one. After a failed write it accepts no more,
 * because the disk's content is unknown after a failed fsync, and a retry could falsely report success.
 */

export interface StorageWorkerData {
  /** The path of the file that records the sequence number of the last durable batch. */
  markerPath: string
  acceptLoss: boolean
  families: readonly string[]
  /** The shared memory through which the main thread passes write batches to the storage worker. */
  sharedBuffer: Uint8Array
}

/**
 * Writes batches of key-value changes to a database, several batches at a time. All methods block, and throw if the
 * disk fails.
 */
export interface BatchWriter {
  /** The number of database writes that this writer has synced to disk so far. */
  readonly syncs: number
  /**
   * True if data may still be in the drive's volatile cache after the database has synced it, as with RocksDB on macOS.
   * The storage worker then flushes that cache itself.
   */
  readonly leavesDriveCache?: boolean
  /** Reads one of the storage engine's internal keys, such as its format version. */
  getInternal(key: Uint8Array): Uint8Array | undefined
  /** Writes one of the storage engine's internal keys and syncs it to disk. */
  putInternal(key: Uint8Array, value: Uint8Array): void
  /** Completes a database write that a crash interrupted. */
  resume(): void
  /** Writes a group of write batches to the database. `first` is the sequence number of the group's first batch. */
  writeGroup(group: Uint8Array, first: number, sync: boolean): void
  /** Syncs all earlier database writes to disk. */
  sync(): void
  close(): void
}

/**
 * Asks the storage worker thread to write several batches of changes together. The encoded batches are in shared
 * memory, or in `inline` if they do not fit there.
 */
interface GroupRequest {
  type: 'group'
  inline: Uint8Array | null
  bytes: number
  first: number
  count: number
  sync: boolean
}

type Port = Pick<MessagePort, 'postMessage' | 'on' | 'close'>

type Request = GroupRequest | { type: 'close' }

/** The state of the database when the storage worker opened it. */
export interface Opened {
  /** The sequence number of the last write batch in the database. */
  number: number
  /**
   * The number of write batches that were reported as durable but are now missing from the database. It can be above 0
   * only if the database was opened with the option `acceptLoss`.
   */
  lost: number
}

export interface GroupWriteResult {
  /** The sequence number of the last write batch that is synced to disk. */
  durable: number
  /** The number of database writes that the storage worker has synced to disk so far. */
  syncs: number
}

export type Reply =
  | ({ type: 'opened' } & Opened)
  | ({ type: 'written' } & GroupWriteResult)
  | { type: 'failed'; message: string; kind: DamagedStoreError['kind'] | undefined }
  | { type: 'notices' }
  | { type: 'closed' }

/**
 * A marker file records the sequence number of the last write batch that is durable. This is the time in ms from a
 * change of that file until its sync, which also covers the changes in between.
 */
const MARKER_SYNC_MS = 100
/**
 * The marker is also synced at most once in the time of this many database syncs. The next batch waits for the marker's
 * sync, which would otherwise double the latency of every write on a slow disk.
 */
const SYNCS_PER_MARKER_SYNC = 10

export class StorageWorker {
  readonly #port: Port
  readonly #writer: BatchWriter
  readonly #sharedBuffer: Uint8Array
  #marker: DurableMarker | null = null
  #written = 0
  #durable = 0
  /** When the oldest change of the marker that is not synced was made. */
  #markerChangedMs = 0
  /** How long the latest synced group took to write, in ms. */
  #syncMs = 0
  #markerTimer: NodeJS.Timeout | null = null
  #failed = false

  constructor(port: Port, writer: BatchWriter, setup: StorageWorkerData) {
    this.#port = port
    this.#writer = writer
    this.#sharedBuffer = setup.sharedBuffer
    this.#open(setup)
    port.on('message', (request: Request) => this.#handle(request))
  }

  #open(setup: StorageWorkerData): void {
    const marker = new DurableMarker(setup.markerPath)
    const known = marker.number
    const { format, number, lost } = checkOpened((key) => this.#writer.getInternal(key), known, setup)
    if (format === undefined || Buffer.from(format).readUInt32BE() < FORMAT) {
      const bytes = Buffer.alloc(4)
      bytes.writeUInt32BE(FORMAT)
      this.#writer.putInternal(FORMAT_KEY, bytes)
    }
    this.#writer.resume()
    this.#written = number
    this.#durable = number
    if (known !== number) marker.write(number)
    // After a loss, the other slot still has a higher number.
    if (lost > 0) marker.write(number)
    this.#marker = marker
    this.#post({ type: 'opened', number, lost })
  }

  #handle(request: Request): void {
    this.#try(() => (request.type === 'group' ? this.#writeGroup(request) : this.#close()))
  }

  #try(work: () => void): void {
    if (this.#failed) return
    try {
      work()
    } catch (error) {
      this.#failed = true
      if (this.#markerTimer !== null) clearTimeout(this.#markerTimer)
      this.#post({ type: 'failed', message: (error as Error).message, kind: damageKindOf(error) })
    }
  }

  #writeGroup({ inline, bytes, first, count, sync }: GroupRequest): void {
    const startedMs = performance.now()
    this.#writer.writeGroup(inline ?? this.#sharedBuffer.subarray(0, bytes), first, sync)
    this.#written = first + count - 1
    if (sync) {
      this.#syncMs = performance.now() - startedMs
      this.#markDurable()
    }
    this.#post({ type: 'written', durable: this.#durable, syncs: this.#writer.syncs })
    if (!sync) return
    if (this.#markerTimer === null) this.#markerChangedMs = performance.now()
    this.#scheduleMarkerSync()
  }

  /** Records that all written batches are durable. Must be called only after the database has been synced. */
  #markDurable(): void {
    if (this.#writer.leavesDriveCache) this.#marker?.flushDriveCache()
    this.#durable = this.#written
    this.#marker?.writeUnsynced(this.#durable)
  }

  #scheduleMarkerSync(): void {
    const intervalMs = Math.max(MARKER_SYNC_MS, SYNCS_PER_MARKER_SYNC * this.#syncMs)
    const waitMs = this.#markerChangedMs + intervalMs - performance.now()
    // A timer can fire up to a millisecond early.
    if (waitMs <= 1) return this.#syncMarker()
    // The interval changes with each sync, so the timer checks again.
    this.#markerTimer ??= setTimeout(
      () => {
        this.#markerTimer = null
        this.#try(() => this.#scheduleMarkerSync())
      },
      Math.min(Math.ceil(waitMs), MARKER_SYNC_MS),
    )
  }

  #syncMarker(): void {
    if (this.#markerTimer !== null) clearTimeout(this.#markerTimer)
    this.#markerTimer = null
    this.#marker?.sync()
  }

  #close(): void {
    if (this.#written > this.#durable) this.#writer.sync()
    this.#markDurable()
    this.#syncMarker()
    this.#marker?.close()
    this.#writer.close()
    this.#post({ type: 'closed' })
    this.#port.close()
  }

  #post(reply: Reply): void {
    this.#port.postMessage(reply)
  }
}
