// Hot: an array with memory of its own costs 1 to 1.4 us, its collection included, and so do `TextEncoder.encode` and the first
// view of a small array; a part of a slab costs 0.05 (bench: `offline-acks`, `ranges throughput`).

const SLAB_BYTES = 16 * 1024
/** What is longer has memory of its own. */
export const SLAB_PART_BYTES_MAX = SLAB_BYTES / 4

/**
 * Small arrays as parts of larger ones. No part is given twice, and each keeps its whole slab from being collected: they are for
 * what ends at about the same time. Unlike those of `Buffer`'s pool they are zeroed, and their `slice` copies.
 */
export class Slab {
  #memory = new ArrayBuffer(0)
  #left = 0

  allocate(length: number): Uint8Array {
    if (length === 0 || length > SLAB_PART_BYTES_MAX) return new Uint8Array(length)
    if (length > this.#left) {
      this.#memory = new ArrayBuffer(SLAB_BYTES)
      this.#left = SLAB_BYTES
    }
    const part = new Uint8Array(this.#memory, SLAB_BYTES - this.#left, length)
    this.#left -= length
    return part
  }

  copy(bytes: Uint8Array): Uint8Array {
    if (bytes.length > SLAB_PART_BYTES_MAX) return new Uint8Array(bytes)
    const part = this.allocate(bytes.length)
    part.set(bytes)
    return part
  }
}

/** For bytes on their way to a disk or a link: whoever keeps them copies them. */
export const shortLived = new Slab()
