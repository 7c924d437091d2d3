// @ts-check

import { DurableMarker } from './durable-marker.js'
import { decodeNumber, FORMAT, FORMAT_KEY, NUMBER_KEY } from './layout.js'

/**
 * The storage worker: the thread that writes groups of batches, because a synced write blocks until it is on disk.
 *
 * Each message from the engine is one group, and each reply confirms one. After a failed write it accepts no more,
 * because the disk's content is unknown after a failed fsync, and a retry could falsely report success.
 */

/** @typedef {{ sidePath: string, acceptLoss: boolean, mailbox: Uint8Array }} Setup */
/**
 * Writes groups to a database. All methods block, and throw if the disk fails.
 * @typedef {object} BatchWriter
 * @property {number} syncs the number of synced writes so far
 * @property {boolean} [leavesDriveCache] its syncs reach the drive, but do not flush the drive's volatile cache
 * @property {(key: Uint8Array) => Uint8Array | undefined} getOwn reads one of the engine's internal keys
 * @property {(key: Uint8Array, value: Uint8Array) => void} putOwn durably writes an internal key
 * @property {() => void} resume completes a write that a crash interrupted
 * @property {(group: Uint8Array, first: number, sync: boolean) => void} writeGroup `first` numbers its first batch
 * @property {() => void} sync makes all earlier writes durable
 * @property {() => void} close
 */
/**
 * The group's bytes are in the shared `mailbox` buffer or, if they do not fit, in `enclosed`.
 * @typedef {{ type: 'group', enclosed: Uint8Array | null, bytes: number, first: number, count: number, sync: boolean }}
 * Group
 */
/** @typedef {Group | { type: 'close' }} Request */
/**
 * @typedef {{ type: 'opened', number: number, lost: number }
 *   | { type: 'written', durable: number, syncs: number }
 *   | { type: 'failed', message: string } | { type: 'closed' }} Reply
 */

/** The minimum interval between two syncs of the durable marker. */
const MARKER_SYNC_MS = 100

export class StorageWorker {
  #port
  #writer
  #mailbox
  #marker = /** @type {DurableMarker | null} */ (null)
  #written = 0
  #durable = 0
  #markerSyncedMs = 0
  #markerTimer = /** @type {NodeJS.Timeout | null} */ (null)
  #failed = false

  /**
   * @param {import('node:worker_threads').MessagePort} port
   * @param {BatchWriter} writer
   * @param {Setup} setup
   */
  constructor(port, writer, setup) {
    this.#port = port
    this.#writer = writer
    this.#mailbox = setup.mailbox
    this.#open(setup)
    port.on('message', (request) => this.#handle(request))
  }

  /** @param {Setup} setup */
  #open({ sidePath, acceptLoss }) {
    const format = this.#writer.getOwn(FORMAT_KEY)
    const number = decodeNumber(this.#writer.getOwn(NUMBER_KEY))
    if (format !== undefined && Buffer.from(format).readUInt32BE() > FORMAT) {
      throw new Error(
        `its format ${Buffer.from(format).readUInt32BE()} is newer than ${FORMAT}, the latest that this release supports`,
      )
    }
    const marker = new DurableMarker(sidePath)
    const known = marker.number
    if (!acceptLoss && known === null && number > 0) {
      throw new Error(
        `"${sidePath}" is missing or damaged, so batches after ${number} may be lost; use --accept-loss to start anyway`,
      )
    }
    const lost = Math.max(0, (known ?? 0) - number)
    if (!acceptLoss && lost > 0) {
      const found = number === 0 ? 'is empty' : `ends at batch ${number}`
      throw new Error(
        `batch ${known} was durable, but the database ${found}: its log is damaged and acknowledged writes are lost; use --accept-loss to start without them`,
      )
    }
    if (format === undefined || Buffer.from(format).readUInt32BE() < FORMAT) {
      const bytes = Buffer.alloc(4)
      bytes.writeUInt32BE(FORMAT)
      this.#writer.putOwn(FORMAT_KEY, bytes)
    }
    this.#writer.resume()
    this.#written = number
    this.#durable = number
    if (known !== number) marker.write(number)
    this.#marker = marker
    this.#post({ type: 'opened', number, lost })
  }

  /** @param {Request} request */
  #handle(request) {
    this.#try(() => (request.type === 'group' ? this.#writeGroup(request) : this.#close()))
  }

  /** @param {() => void} work */
  #try(work) {
    if (this.#failed) return
    try {
      work()
    } catch (error) {
      this.#failed = true
      if (this.#markerTimer !== null) clearTimeout(this.#markerTimer)
      this.#post({ type: 'failed', message: /** @type {Error} */ (error).message })
    }
  }

  /** @param {Group} group */
  #writeGroup({ enclosed, bytes, first, count, sync }) {
    this.#writer.writeGroup(enclosed ?? this.#mailbox.subarray(0, bytes), first, sync)
    this.#written = first + count - 1
    if (sync) {
      this.#markDurable()
      this.#marker?.note(this.#durable)
    }
    this.#post({ type: 'written', durable: this.#durable, syncs: this.#writer.syncs })
    if (sync) this.#scheduleMarkerSync()
  }

  /** Call after the database has synced all that is written. */
  #markDurable() {
    if (this.#writer.leavesDriveCache) this.#marker?.flushDriveCache()
    this.#durable = this.#written
  }

  #scheduleMarkerSync() {
    const waitMs = this.#markerSyncedMs + MARKER_SYNC_MS - performance.now()
    if (waitMs <= 0) this.#syncMarker()
    else this.#markerTimer ??= setTimeout(() => this.#try(() => this.#syncMarker()), waitMs)
  }

  #syncMarker() {
    if (this.#markerTimer !== null) clearTimeout(this.#markerTimer)
    this.#markerTimer = null
    this.#markerSyncedMs = performance.now()
    this.#marker?.write(this.#durable)
  }

  #close() {
    if (this.#written > this.#durable) this.#writer.sync()
    this.#markDurable()
    this.#syncMarker()
    this.#marker?.close()
    this.#writer.close()
    this.#post({ type: 'closed' })
    this.#port.close()
  }

  /** @param {Reply} reply */
  #post(reply) {
    this.#port.postMessage(reply)
  }
}
