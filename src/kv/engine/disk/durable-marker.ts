import {
  closeSync,
  constants,
  copyFileSync,
  fdatasyncSync,
  fsyncSync,
  openSync,
  readSync,
  statSync,
  writeSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { crc32 } from 'node:zlib'
import { syncDirectory } from '../../../base/io/sync-directory.ts'

/**
 * The marker file records the sequence number of the last write batch that is known to be on disk. It holds two copies
 * of this record:
 *
 *     sequence number u64 LE | magic constant u32 | CRC-32 of the preceding bytes u32
 */
const SLOT_BYTES = 16
/**
 * Distance in bytes between the file's two copies of the last durable batch number. They lie in different disk sectors,
 * so that a torn write damages only one.
 */
const SLOT_DISTANCE = 512
const MAGIC = 0x464d5131

/**
 * Detects lost writes, which RocksDB does not report when it truncates a damaged write-ahead log. A file next to the
 * database records the sequence number of a write batch that is known to be on disk. If the database opens with a lower
 * number, it has lost writes.
 *
 * The file has two slots for the number. An update never overwrites the slot that was synced last, so one slot survives
 * a torn write. On reading, the higher valid number is used.
 */
export class DurableMarker {
  readonly #file: number
  #nextSlot = 0
  /**
   * Returns the sequence number of the last durable write batch as recorded in the marker file, or null if both copies
   * in the file are invalid.
   */
  number: number | null = null

  constructor(path: string) {
    const isNew = statSync(path, { throwIfNoEntry: false }) === undefined
    this.#file = openSync(path, constants.O_RDWR | constants.O_CREAT, 0o600)
    if (isNew) syncDirectory(dirname(path))
    const slots = [0, 1].map((slot) => readSlot(this.#file, slot))
    for (const [slot, number] of slots.entries()) {
      if (number === null || (this.number !== null && number < this.number)) continue
      this.number = number
      this.#nextSlot = 1 - slot
    }
  }

  /** Records the sequence number of the last durable batch in the file, and blocks until the file is synced. */
  write(number: number): void {
    this.writeUnsynced(number)
    this.sync()
  }

  /** Blocks until the number from the preceding {@link writeUnsynced} is on disk. */
  sync(): void {
    fdatasyncSync(this.#file)
    this.#nextSlot = 1 - this.#nextSlot
  }

  /**
   * Records the sequence number of the last durable batch without syncing the file. The record survives a process
   * crash, but not a power loss.
   */
  writeUnsynced(number: number): void {
    const slot = Buffer.alloc(SLOT_BYTES)
    slot.writeBigUInt64LE(BigInt(number), 0)
    slot.writeUInt32LE(MAGIC, 8)
    slot.writeUInt32LE(crc32(slot.subarray(0, 12)), 12)
    writeSync(this.#file, slot, 0, SLOT_BYTES, this.#nextSlot * SLOT_DISTANCE)
    this.number = number
  }

  /**
   * Flushes the drive's write cache on macOS, where a plain fsync leaves data in that cache. Node.js syncs with
   * F_FULLFSYNC, which flushes all of it. Syncing this one file therefore also makes earlier fsyncs of other files
   * durable.
   */
  flushDriveCache(): void {
    fsyncSync(this.#file)
  }

  close(): void {
    closeSync(this.#file)
  }
}

function readSlot(file: number, slot: number): number | null {
  const bytes = Buffer.alloc(SLOT_BYTES)
  if (readSync(file, bytes, 0, SLOT_BYTES, slot * SLOT_DISTANCE) < SLOT_BYTES) return null
  if (bytes.readUInt32LE(8) !== MAGIC || bytes.readUInt32LE(12) !== crc32(bytes.subarray(0, 12))) return null
  return Number(bytes.readBigUInt64LE(0))
}

/** Returns the number in a marker, or null if it is missing or damaged. It changes nothing. */
export function readDurable(path: string): number | null {
  if (!statSync(path, { throwIfNoEntry: false })?.isFile()) return null
  const file = openSync(path, 'r')
  try {
    const numbers = [0, 1].flatMap((slot) => readSlot(file, slot) ?? [])
    return numbers.length === 0 ? null : Math.max(...numbers)
  } finally {
    closeSync(file)
  }
}

/** Copies the marker from one store directory to another, if it exists as a regular file. */
export function copyDurableMarker(from: string, to: string): void {
  const path = join(from, 'durable')
  if (statSync(path, { throwIfNoEntry: false })?.isFile()) copyFileSync(path, join(to, 'durable'))
}
