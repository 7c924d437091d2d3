import type { Pages } from './state.ts'

const MIB = 1024 * 1024
/** The file system counts as exhausted below the smaller of this many bytes and this share of its size. */
const FLOOR_BYTES = 128 * MIB
const FLOOR_SHARE = 1 / 16

/**
 * Computes the space that writes can use. The file does not shrink while it is open, but its free pages are reused, so
 * they count as free space.
 *
 * LMDB grows the file despite free pages if an open snapshot holds them, or if they are too scattered for a large value.
 * Once the file system is exhausted, the pages that were free when the file last grew therefore do not count. The node
 * then rejects writes instead of failing one, and recovers when more data is deleted.
 */
export class FreeSpace {
  #pages: Pages
  #grownToBytes: number
  #passedOverBytes = 0

  constructor(pages: Pages) {
    this.#pages = pages
    this.#grownToBytes = pages.fileBytes
  }

  update(pages: Pages): void {
    if (pages.fileBytes >= this.#grownToBytes + MIB) {
      this.#grownToBytes = pages.fileBytes
      this.#passedOverBytes = this.#pages.freeBytes
    }
    this.#passedOverBytes = Math.min(this.#passedOverBytes, pages.freeBytes)
    this.#pages = pages
  }

  bytes({ freeBytes, diskBytes }: { freeBytes: number; diskBytes: number }): number {
    const isExhausted = freeBytes < Math.min(FLOOR_BYTES, FLOOR_SHARE * diskBytes)
    return freeBytes + this.#pages.freeBytes - (isExhausted ? this.#passedOverBytes : 0)
  }
}
