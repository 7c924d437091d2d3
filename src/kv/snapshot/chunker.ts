import { createFrameWriter } from '../raft/frame-bytes.ts'
import type { SnapshotLimits } from './contract.ts'

/**
 * A key-value pair in a snapshot. Pairs are serialized into one byte stream, which can be cut into chunks at any byte.
 * Each pair is encoded as:
 *
 *     kind (u8) | key length (varint) | value length (varint) | key | value
 */
export interface Pair {
  /**
   * The kind of a snapshot's key-value pair. `data` is the key space's data, stored in its column family. `record` is
   * range metadata, stored in the column family `meta`.
   */
  of: 'data' | 'record'
  key: Uint8Array
  value: Uint8Array
}

const OF = ['data', 'record'] as const

/**
 * Packs a snapshot's key-value pairs into fixed-size chunks. Every chunk except the last is full.
 *
 * Hot path: it allocates no buffer per pair (benchmark: `streams copy`).
 */
export class Packer {
  readonly #next: () => Pair | null
  readonly #chunkBytes: number
  readonly #head = createFrameWriter(32)
  /** The end of the last pair, which did not fit into its chunk. */
  readonly #rest: Uint8Array[] = []
  #chunk = new Uint8Array(0)
  #filled = 0

  /**
   * @param next returns the snapshot's next key-value pair, or null at the end; a pair is valid only until the
   * following call
   */
  constructor(next: () => Pair | null, chunkBytes: number) {
    this.#next = next
    this.#chunkBytes = chunkBytes
  }

  /** Returns the next chunk of the snapshot, or null once all key-value pairs have been packed. */
  chunk(): Uint8Array | null {
    this.#chunk = new Uint8Array(this.#chunkBytes)
    this.#filled = 0
    for (const part of this.#rest.splice(0)) this.#add(part)
    while (this.#filled < this.#chunkBytes) {
      const pair = this.#next()
      if (pair === null) break
      this.#add(this.#headOf(pair))
      this.#add(pair.key)
      this.#add(pair.value)
    }
    return this.#filled === 0 ? null : this.#chunk.subarray(0, this.#filled)
  }

  #add(part: Uint8Array): void {
    const count = Math.min(this.#chunkBytes - this.#filled, part.length)
    this.#chunk.set(count === part.length ? part : part.subarray(0, count), this.#filled)
    this.#filled += count
    if (count < part.length) this.#rest.push(part.subarray(count))
  }

  #headOf({ of, key, value }: Pair): Uint8Array {
    const head = this.#head
    head.clear()
    head.u8(OF.indexOf(of))
    head.varint(key.length)
    head.varint(value.length)
    return head.view()
  }
}

/**
 * Reassembles a snapshot's key-value pairs from its chunks. A pair that lies within one chunk is returned as a view
 * into it.
 */
export class Unpacker {
  readonly #limits: SnapshotLimits
  /**
   * Which field of a key-value pair's header is being parsed: 0 for the kind, 1 for the key length, 2 for the value
   * length. The lengths are varints, and `#value` and `#scale` hold the part that has been read so far.
   */
  #field = 0
  #value = 0
  #scale = 1
  #of: Pair['of'] = 'data'
  #keyBytes = 0
  /** The buffer in which a snapshot's key-value pair is reassembled when it spans several chunks. */
  #body: Uint8Array | null = null
  #bodyAt = 0

  constructor(limits: SnapshotLimits) {
    this.#limits = limits
  }

  /** Whether the chunks received so far end exactly after a complete key-value pair. */
  get whole(): boolean {
    return this.#field === 0 && this.#body === null
  }

  /**
   * Parses a snapshot chunk and calls `take` for each complete key-value pair. Returns an error message if the chunk is
   * malformed, and otherwise null.
   */
  push(bytes: Uint8Array, take: (pair: Pair) => void): string | null {
    for (let at = 0; at < bytes.length;) {
      if (this.#body !== null) at += this.#fill(this.#body, bytes.subarray(at), take)
      else {
        const valueBytes = this.#head(bytes[at++]!)
        if (typeof valueBytes === 'string') return valueBytes
        if (valueBytes !== null) at = this.#begin(valueBytes, bytes, at, take)
      }
    }
    return null
  }

  /**
   * Parses the next byte of a key-value pair's header. Returns the length of the pair's value once the header is
   * complete, and null until then. Returns an error message if the header is invalid.
   */
  #head(byte: number): number | string | null {
    if (this.#field === 0) {
      const of = OF[byte]
      if (of === undefined) return `unknown pair kind ${byte}`
      this.#of = of
      this.#field = 1
      return null
    }
    this.#value += (byte & 127) * this.#scale
    this.#scale *= 128
    const { keyBytesMax, valueBytesMax } = this.#limits
    const max = this.#field === 1 ? keyBytesMax : valueBytesMax
    if (this.#value > max || this.#scale > 2 ** 42)
      return `a key or a value in the snapshot is longer than ${max} bytes`
    if (byte >= 128) return null
    const value = this.#value
    this.#value = 0
    this.#scale = 1
    this.#field = this.#field === 1 ? 2 : 0
    if (this.#field === 0) return value
    this.#keyBytes = value
    return null
  }

  #begin(valueBytes: number, bytes: Uint8Array, at: number, take: (pair: Pair) => void): number {
    const total = this.#keyBytes + valueBytes
    if (at + total > bytes.length) {
      this.#body = new Uint8Array(total)
      this.#bodyAt = 0
      return at
    }
    take(this.#pairOf(bytes.subarray(at, at + total)))
    return at + total
  }

  #fill(body: Uint8Array, bytes: Uint8Array, take: (pair: Pair) => void): number {
    const count = Math.min(body.length - this.#bodyAt, bytes.length)
    body.set(bytes.subarray(0, count), this.#bodyAt)
    this.#bodyAt += count
    if (this.#bodyAt === body.length) {
      this.#body = null
      take(this.#pairOf(body))
    }
    return count
  }

  #pairOf(body: Uint8Array): Pair {
    return { of: this.#of, key: body.subarray(0, this.#keyBytes), value: body.subarray(this.#keyBytes) }
  }
}
