import { closeSync, openSync, readSync } from 'node:fs'
import { readFailed } from '../disk/errors.ts'
import { waitToReread } from '../disk/reread.ts'
import { NATIVE_WORD_BYTES } from './page.ts'
import type { PageReader } from './page-source.ts'

const RECYCLED_PAGES_MAX = 2_048

/** Reads LMDB's file with system calls. Through a memory map, a truncated file or a bad sector would kill the process. */
export class PageFile implements PageReader {
  readonly wordBytes: number = NATIVE_WORD_BYTES
  readonly descriptor: number
  readonly verified = new Set<string>()
  /** While this is set, it collects what is read. */
  journal: { at: number; bytes: Buffer }[] | null = null
  #recycled: Buffer[] | null = null
  #taken = 0

  constructor(path: string, flags: 'r' | 'r+' = 'r') {
    this.descriptor = openSync(path, flags)
  }

  read(at: number, bytes: Buffer): Buffer {
    let filled = 0
    for (let count = 1, repetitions = 0; count > 0 && filled < bytes.length;) {
      try {
        count = readSync(this.descriptor, bytes, filled, bytes.length - filled, at + filled)
        filled += count
      } catch (error) {
        if (!waitToReread(repetitions++)) throw readFailed(error)
      }
    }
    if (filled < bytes.length) bytes.fill(0, filled)
    this.journal?.push({ at, bytes })
    return bytes
  }

  readPage(number: number, pageBytes: number): Buffer {
    const pool = this.#taken < RECYCLED_PAGES_MAX ? this.#recycled : null
    const bytes = pool === null ? Buffer.allocUnsafe(pageBytes) : (pool[this.#taken++] ??= Buffer.alloc(pageBytes))
    return this.read(number * pageBytes, bytes)
  }

  /** Promises that no page that was read so far is still in use, so that later reads can take their buffers. */
  recycle(): void {
    this.#recycled ??= []
    this.#taken = 0
  }

  close(): void {
    closeSync(this.descriptor)
  }
}
