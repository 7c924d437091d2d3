import { closeSync, existsSync, fstatSync, openSync, readFileSync, statSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { DamagedStoreError } from '../damage.ts'
import type { Meta } from './state.ts'

/**
 * A file next to the LMDB database that records how long the database file must at least be. It detects a truncated
 * database file, which would crash the process because LMDB maps it into memory. The length is written after each
 * commit that grew the file. It is not synced, so it may lag.
 */
export class SizeMarker {
  readonly #data: number
  readonly #file: number
  #recorded = 0

  /** @param path the LMDB database directory */
  constructor(path: string) {
    this.#data = openSync(join(path, 'data.mdb'), 'r')
    const file = join(path, 'length')
    this.#file = openSync(file, existsSync(file) ? 'r+' : 'w+', 0o600)
    this.record()
  }

  get bytes(): number {
    return this.#recorded
  }

  record(): void {
    const { size } = fstatSync(this.#data)
    if (size === this.#recorded) return
    const bytes = Buffer.alloc(8)
    bytes.writeBigUInt64LE(BigInt(size))
    writeSync(this.#file, bytes, 0, bytes.length, 0)
    this.#recorded = size
  }

  close(): void {
    closeSync(this.#data)
    closeSync(this.#file)
  }
}

/**
 * Throws if the database file is truncated. Call it before LMDB opens the file.
 * @param path the database directory
 * @param meta the file's latest meta page, which exposes a damaged marker
 */
export function checkNotTruncated(path: string, meta: Meta | undefined): void {
  const file = join(path, 'data.mdb')
  if (!existsSync(file) || !existsSync(join(path, 'length'))) return
  const recorded = readFileSync(join(path, 'length'))
  if (recorded.length < 8) return
  const { size } = statSync(file)
  if (size >= Number(recorded.readBigUInt64LE())) return
  if (meta !== undefined && size >= (meta.lastPage + 1) * meta.pageBytes) return
  const needed = recorded.readBigUInt64LE()
  throw new DamagedStoreError(
    'unreadable',
    `"${file}" is truncated: it has ${size} of ${needed} bytes, so acknowledged writes are lost`,
  )
}
