import { copyBytes } from './varint.ts'

/** Above this size, the native copy is faster than a loop over 32-bit words. */
const LOOP_BYTES_MAX = 256
/** Creating the two views costs as much as they save in this many copies. */
const REPEATS_MIN = 3

/**
 * Copies small packets between the same two buffers many times in a row, as in a burst of QoS 1 messages from one
 * publisher to one subscriber. A loop over DataViews then takes half the time of `Buffer.copy`, which allocates a view
 * for each call (benchmark: `pairs --qos 1`).
 */
export class BurstCopier {
  #source: Uint8Array | null = null
  #target: Uint8Array | null = null
  #repeats = 0
  #views: { from: DataView; to: DataView } | null = null

  /** Copies [start, end) of `source` to `offset` in `target`, which must be another buffer with enough space. */
  copy(source: Uint8Array, start: number, end: number, target: Uint8Array, offset: number): void {
    if (source !== this.#source || target !== this.#target) {
      this.#source = source
      this.#target = target
      this.#repeats = 0
      this.#views = null
    }
    if (end - start > LOOP_BYTES_MAX || this.#repeats++ < REPEATS_MIN) {
      copyBytes(source, start, end, target, offset)
      return
    }
    const { from, to } = (this.#views ??= { from: viewOf(source), to: viewOf(target) })
    let read = start
    let write = offset
    for (; read + 4 <= end; read += 4, write += 4) to.setInt32(write, from.getInt32(read, true), true)
    while (read < end) target[write++] = source[read++]!
  }
}

function viewOf({ buffer, byteOffset, length }: Uint8Array): DataView {
  return new DataView(buffer, byteOffset, length)
}
