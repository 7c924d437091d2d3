import { closeSync, constants, fstatSync, openSync, readSync } from 'node:fs'

const SECTOR_BYTES = 512
const WINDOW_BYTES = 256 * 1024
/** The reasons for a failed open that the operator can remove. After any other, the file counts as empty. */
const REMEDIABLE = ['EACCES', 'EPERM', 'EBUSY', 'EMFILE', 'ENFILE']

/** A read-only file on a failing disk. A sector that cannot be read counts as zeros, which no checksum accepts. */
export class SourceFile {
  readonly size: number = 0
  readonly #fd: number = -1
  #window: Buffer = Buffer.alloc(0)
  #windowAt = 0

  constructor(path: string) {
    try {
      this.#fd = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK)
      const stats = fstatSync(this.#fd)
      this.size = stats.isFile() ? stats.size : 0
    } catch (error) {
      if (REMEDIABLE.includes((error as NodeJS.ErrnoException).code ?? '')) throw error
    }
  }

  /** Returns a new buffer, which is shorter than `length` if the file ends earlier. */
  read(at: number, length: number): Buffer {
    const bytes = Buffer.alloc(Math.max(0, Math.min(length, this.size - at)))
    if (this.#fill(bytes, at)) return bytes
    for (let from = 0, to = SECTOR_BYTES - (at % SECTOR_BYTES); from < bytes.length; from = to, to += SECTOR_BYTES) {
      this.#fill(bytes.subarray(from, to), at + from)
    }
    return bytes
  }

  /** Returns one byte from a cached window, or NaN outside the file. */
  byte(at: number): number {
    if (!(at >= 0 && at < this.size)) return Number.NaN
    if (at < this.#windowAt || at >= this.#windowAt + this.#window.length) {
      this.#windowAt = Math.max(0, at - WINDOW_BYTES / 4)
      this.#window = this.read(this.#windowAt, WINDOW_BYTES)
    }
    return this.#window[at - this.#windowAt]!
  }

  /** Returns a little-endian number, or NaN outside the file. */
  uint(at: number, length: number): number {
    let value = 0
    for (let index = length - 1; index >= 0; index--) value = value * 256 + this.byte(at + index)
    return value
  }

  [Symbol.dispose](): void {
    if (this.#fd >= 0) closeSync(this.#fd)
  }

  #fill(bytes: Buffer, at: number): boolean {
    try {
      for (let done = 0, count = 1; done < bytes.length && count > 0; done += count) {
        count = readSync(this.#fd, bytes, done, bytes.length - done, at + done)
      }
      return true
    } catch {
      return false
    }
  }
}
