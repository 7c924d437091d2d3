// Hot path: small byte arrays are cut from shared buffers (slabs) of this size, at 0.05 us each. An array with its own
// buffer costs 1 to 1.4 us including garbage collection, as do `TextEncoder.encode` and the first view of a small array
// (benchmarks: `offline-acks`, `ranges throughput`).

const SLAB_BYTES = 16 * 1024
/**
 * Maximum size in bytes of an array that is allocated as a view into a larger shared buffer (slab). Larger arrays get
 * their own buffer.
 */
export const SLAB_PART_BYTES_MAX = SLAB_BYTES / 4

/**
 * Allocates small byte arrays as views into larger buffers (slabs). Memory is never reused, and each view keeps its
 * whole slab alive, so use one allocator for data with similar lifetimes. Unlike Node's pooled `Buffer`s, the arrays
 * start zeroed, and their `slice` method returns a copy.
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

/**
 * Allocates short-lived byte arrays, such as those about to be written to disk or to the network. Each array is a view
 * into a large shared buffer (a slab). To keep one for longer, copy it, or it keeps that whole buffer in memory.
 */
export const shortLived = new Slab()
