// The general-purpose binary writer and reader. Fixed-width numbers are big-endian. A varint is LEB128: seven bits per byte,
// least significant first.
//
// Hot path: every Raft message, log entry and inbox record passes through these two classes (benchmarks: `offline-acks`,
// `ranges throughput`). Formats add their own field types as functions, because subclasses would make every method polymorphic.

import { Buffer } from 'node:buffer'
import { assert } from '../assert.ts'
import { BrokerError, type ErrorCode } from '../errors.ts'
import type { Slab } from './slab.ts'
import { utf8Length, writeUtf8 } from './utf8.ts'

/** Maximum length of the varint encoding of an integer below 2^53. */
const VARINT_BYTES_MAX = 8
/** Maximum size of a write buffer that {@link BinaryWriter.clear} keeps for reuse. */
const KEPT_BYTES_MAX = 8 * 1024 * 1024
/**
 * For output of at least this many bytes, {@link BinaryWriter.finish} returns the writer's own buffer instead of a
 * copy. Allocating a large copy would trigger garbage collection.
 */
const LARGE_BYTES = 16 * 1024
const NO_BYTES = Buffer.alloc(0)
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/** Returns a Buffer that shares its memory with `bytes`. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return bytes instanceof Buffer ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
}

/** The format of a value that is written and read in place, without a copy. */
export interface NestedCodec<Value> {
  bytesOf(value: Value): number
  /** Returns the offset after the value. */
  write(target: Buffer, offset: number, value: Value): number
  read(source: Buffer, start: number, end: number): Value
}

export interface WriterOptions {
  /**
   * The preallocated memory block (slab) that the write buffer is cut from. By default, the buffer comes from Node's
   * Buffer pool.
   */
  slab?: Slab
  /** If true, writing a varint that is not a non-negative safe integer fails an assertion. */
  assertVarints?: boolean
}

/** Appends binary fields to a buffer that doubles in size as needed. */
export class BinaryWriter {
  readonly #slab: Slab | undefined
  readonly #assertVarints: boolean
  #bytes: Uint8Array
  /** A cached `#bytes.length`. V8 reads that property slowly in code that sees both Buffers and plain Uint8Arrays. */
  #capacity: number
  #length = 0

  constructor(capacity = 256, options?: WriterOptions) {
    this.#slab = options?.slab
    this.#assertVarints = options?.assertVarints === true
    this.#bytes = this.#allocate(capacity)
    this.#capacity = capacity
  }

  get length(): number {
    return this.#length
  }

  u8(value: number): void {
    this.#reserve(1)
    this.#bytes[this.#length++] = value
  }

  u16(value: number): void {
    this.#length = this.#buffer(2).writeUInt16BE(value, this.#length)
  }

  u32(value: number): void {
    this.#length = this.#buffer(4).writeUInt32BE(value, this.#length)
  }

  u48(value: number): void {
    this.#length = this.#buffer(6).writeUIntBE(value, this.#length, 6)
  }

  /** Writes an integer below 2^53 as eight bytes. */
  u64(value: number): void {
    this.u32(Math.floor(value / 2 ** 32))
    this.u32(value % 2 ** 32)
  }

  f64(value: number): void {
    this.#length = this.#buffer(8).writeDoubleBE(value, this.#length)
  }

  /** Writes an integer in [0, 2^53) as a varint. */
  varint(value: number): void {
    if (this.#assertVarints)
      assert(Number.isSafeInteger(value) && value >= 0, 'A varint must be a non-negative safe integer')
    this.#reserve(VARINT_BYTES_MAX)
    const bytes = this.#bytes
    let at = this.#length
    let rest = value
    while (rest >= 128) {
      bytes[at++] = (rest & 127) | 128
      rest = rest > 0x7fffffff ? Math.floor(rest / 128) : rest >>> 7
    }
    bytes[at++] = rest
    this.#length = at
  }

  /** Writes bytes without a length prefix. */
  raw(value: Uint8Array): void {
    this.#reserve(value.length)
    this.#bytes.set(value, this.#length)
    this.#length += value.length
  }

  /** Writes a byte string as `length varint | bytes`. */
  bytes(value: Uint8Array): void {
    this.varint(value.length)
    this.raw(value)
  }

  /** Writes a string as `length varint | UTF-8`. */
  text(value: string): void {
    const length = utf8Length(value)
    this.varint(length)
    this.#utf8(value, length)
  }

  /** Writes a string as `length u16 | UTF-8`. */
  text16(value: string): void {
    const length = utf8Length(value)
    this.u16(length)
    this.#utf8(value, length)
  }

  /** Writes a string as `length u32 | UTF-8`. */
  text32(value: string): void {
    const length = utf8Length(value)
    this.u32(length)
    this.#utf8(value, length)
  }

  /** Writes a value in the format of `codec`, prefixed with its length as a varint. */
  nested<Value>(codec: NestedCodec<Value>, value: Value): void {
    const length = codec.bytesOf(value)
    this.varint(length)
    this.#length = codec.write(this.#buffer(length), this.#length, value)
  }

  /** Writes the number of values as a varint, then each value as a varint. */
  varints(values: readonly number[]): void {
    this.varint(values.length)
    for (const value of values) this.varint(value)
  }

  /** Writes the number of strings as a varint, then each string as {@link text} does. */
  texts(values: readonly string[]): void {
    this.varint(values.length)
    for (const value of values) this.text(value)
  }

  /** Overwrites the `width`-byte length prefix at `offset` with the number of bytes that were written after that prefix. */
  patchLength(offset: number, width: 2 | 4): void {
    asBuffer(this.#bytes).writeUIntBE(this.#length - offset - width, offset, width)
  }

  /** Returns the bytes written so far without copying them. Clearing the writer invalidates the returned view. */
  view(): Uint8Array {
    return this.#bytes.subarray(0, this.#length)
  }

  /** Returns a copy of the bytes written so far. The copy has its own memory, so it can be kept without pinning a pool. */
  copy(): Uint8Array {
    return new Uint8Array(this.view())
  }

  /** Returns the bytes written so far in a buffer that the caller owns, and empties the writer for reuse. */
  finish(): Buffer {
    const written = this.view()
    this.#length = 0
    if (written.length >= LARGE_BYTES && written.length * 2 > this.#capacity) {
      this.#use(NO_BYTES)
      return asBuffer(written)
    }
    const result = Buffer.allocUnsafe(written.length)
    result.set(written)
    return result
  }

  /** Empties the writer, so that its buffer is reused for the next frame. */
  clear(): void {
    if (this.#capacity > KEPT_BYTES_MAX) this.#use(NO_BYTES)
    this.#length = 0
  }

  #utf8(value: string, length: number): void {
    this.#reserve(length)
    this.#length += writeUtf8(this.#bytes, this.#length, value)
  }

  /** Reserves space for `length` more bytes, and returns the whole write buffer as a Buffer. */
  #buffer(length: number): Buffer {
    this.#reserve(length)
    return asBuffer(this.#bytes)
  }

  #reserve(length: number): void {
    if (this.#length + length > this.#capacity) this.#grow(length)
  }

  #grow(length: number): void {
    const grown = this.#allocate(Math.max(this.#capacity * 2, this.#length + length))
    grown.set(this.view())
    this.#use(grown)
  }

  #use(bytes: Uint8Array): void {
    this.#bytes = bytes
    this.#capacity = bytes.length
  }

  #allocate(length: number): Uint8Array {
    return this.#slab === undefined ? Buffer.allocUnsafe(length) : this.#slab.allocate(length)
  }
}

/** Defines which varints a {@link BinaryReader} accepts, and how it reports malformed input. */
export interface BinaryFormat {
  /** Names the data in error messages, for example "a snapshot message". */
  readonly name: string
  /**
   * The code of the BrokerError that is thrown on malformed input. If null, the reader sets {@link BinaryReader.bad}
   * and returns zero or empty values instead of throwing. The caller then checks that flag once, after reading
   * everything.
   */
  readonly errorCode: ErrorCode | null
  readonly varintBytesMax: number
  readonly varintMax: number
}

/** Creates a {@link BinaryFormat}. By default, it accepts varints of up to 8 bytes with a value below 2^53. */
export function binaryFormat(
  name: string,
  errorCode: ErrorCode | null,
  varintBytesMax = VARINT_BYTES_MAX,
  varintMax = Number.MAX_SAFE_INTEGER,
): BinaryFormat {
  return { name, errorCode, varintBytesMax, varintMax }
}

/** The format for network packets that are dropped if malformed: the reader sets {@link BinaryReader.bad} and never throws. */
export const NON_THROWING = binaryFormat('a packet', null)

/** Reads the fields that {@link BinaryWriter} writes, with bounds checks. Byte strings are views of the input, not copies. */
export class BinaryReader<Bytes extends Uint8Array = Uint8Array> {
  /** True once a non-throwing reader has met malformed input. A decoder also sets it when a field's value is invalid. */
  bad = false
  readonly #bytes: Bytes
  readonly #format: BinaryFormat
  readonly #end: number
  #at: number

  constructor(bytes: Bytes, format: BinaryFormat, at = 0) {
    this.#bytes = bytes
    this.#format = format
    this.#end = bytes.length
    this.#at = at
  }

  /** The number of unread bytes, or 0 after malformed input. */
  get left(): number {
    return this.bad ? 0 : this.#end - this.#at
  }

  get done(): boolean {
    return this.left === 0
  }

  u8(): number {
    if (this.#at < this.#end && !this.bad) return this.#bytes[this.#at++]!
    return this.#fail('unexpected end of data')
  }

  u16(): number {
    return this.#skip(2) ? asBuffer(this.#bytes).readUInt16BE(this.#at - 2) : 0
  }

  u32(): number {
    return this.#skip(4) ? asBuffer(this.#bytes).readUInt32BE(this.#at - 4) : 0
  }

  u48(): number {
    return this.#skip(6) ? asBuffer(this.#bytes).readUIntBE(this.#at - 6, 6) : 0
  }

  /** Reads an eight-byte integer. Values of 2^53 and above are malformed. */
  u64(): number {
    const value = this.u32() * 2 ** 32 + this.u32()
    return this.bad || value > Number.MAX_SAFE_INTEGER ? this.#fail('a number is too large') : value
  }

  f64(): number {
    return this.#skip(8) ? asBuffer(this.#bytes).readDoubleBE(this.#at - 8) : 0
  }

  /** Reads a byte that must be 0 or 1. */
  flag(): boolean {
    const value = this.u8()
    if (value > 1) this.#fail(`${value} is not a boolean`)
    return value === 1
  }

  varint(): number {
    const first = this.u8()
    if (first < 128) return first
    const { varintBytesMax, varintMax } = this.#format
    let value = first & 127
    for (let count = 1, scale = 128; count < varintBytesMax; count++, scale *= 128) {
      const byte = this.u8()
      value += (byte & 127) * scale
      if (byte >= 128) continue
      if (this.bad || value > varintMax) break
      return value
    }
    return this.#fail('a number is too large')
  }

  /** Reads a varint that must not exceed `max`. */
  varintUpTo(max: number): number {
    const value = this.varint()
    return value > max ? this.#fail('a number is too large') : value
  }

  /** Reads a varint that must be at least 1. */
  positive(): number {
    return this.varint() || this.#fail('expected a positive number, found 0')
  }

  /** Reads `length` bytes that have no length prefix. */
  raw(length: number): Bytes {
    const start = this.#at
    this.#skip(length)
    return this.#bytes.subarray(start, this.#at) as Bytes
  }

  bytes(): Bytes {
    return this.raw(this.varint())
  }

  skip(length: number): void {
    this.#skip(length)
  }

  /** Returns a separate reader for the next `length` bytes, and skips them. */
  part(length: number): BinaryReader<Bytes> {
    return new BinaryReader(this.raw(length), this.#format)
  }

  /** Reads a string with a varint length. Invalid UTF-8 becomes U+FFFD, as it does in `text16` and `text32`. */
  text(): string {
    return this.#utf8(this.varint())
  }

  text16(): string {
    return this.#utf8(this.u16())
  }

  text32(): string {
    return this.#utf8(this.u32())
  }

  /** Reads a string with a varint length, rejecting invalid UTF-8. A leading U+FEFF is kept, as MQTT requires. */
  strictText(): string {
    return this.#strictUtf8(this.bytes())
  }

  /** Reads a name: a string of 1 to `bytesMax` bytes of valid UTF-8, with a varint length. Optimized for ASCII. */
  name(bytesMax: number): string {
    const bytes = this.bytes()
    if (bytes.length === 0 || bytes.length > bytesMax)
      this.#fail(`a name has an invalid length of ${bytes.length} bytes`)
    for (let at = 0; at < bytes.length; at++) if (bytes[at]! > 127) return this.#strictUtf8(bytes, 'a name')
    return asBuffer(bytes).toString('latin1')
  }

  /** Reads what {@link BinaryWriter.nested} wrote. The codec may throw, even if this reader's format does not. */
  nested<Value>(codec: NestedCodec<Value>): Value {
    const length = this.varint()
    this.#skip(length)
    return codec.read(asBuffer(this.#bytes), this.#at - length, this.#at)
  }

  /** Reads a varint count, then that many items with `read`. The count may be corrupt, so nothing is preallocated. */
  list<Item>(read: (reader: this) => Item): Item[] {
    const items: Item[] = []
    for (let left = this.varint(); left > 0 && !this.bad; left--) items.push(read(this))
    return items
  }

  /** Reads a varint count, then that many varints. */
  varints(): number[] {
    return this.list((reader) => reader.varint())
  }

  /** Rejects the input if unread bytes remain. */
  end(): void {
    if (this.left !== 0) this.#fail('unexpected trailing bytes')
  }

  /** Returns the error for malformed input, which names the data and the current read offset. */
  malformed(reason: string, cause?: unknown): BrokerError {
    const { name, errorCode } = this.#format
    return new BrokerError(errorCode ?? 'INVALID_ARGUMENT', `Cannot read ${name} at byte ${this.#at}: ${reason}`, {
      cause,
    })
  }

  #utf8(length: number): string {
    return this.#skip(length) ? asBuffer(this.#bytes).toString('utf8', this.#at - length, this.#at) : ''
  }

  #strictUtf8(bytes: Uint8Array, what = 'a string'): string {
    try {
      return decoder.decode(bytes)
    } catch (cause) {
      this.#fail(`${what} is not UTF-8`, cause)
      return ''
    }
  }

  /** Advances the read offset by `length` bytes. If fewer remain, rejects the input and returns false. */
  #skip(length: number): boolean {
    if (this.bad || this.#at + length > this.#end) {
      this.#fail('unexpected end of data')
      return false
    }
    this.#at += length
    return true
  }

  /** Rejects the input. A non-throwing reader returns 0, which stands in for the number that could not be read. */
  #fail(reason: string, cause?: unknown): 0 {
    if (this.#format.errorCode !== null) throw this.malformed(reason, cause)
    this.bad = true
    return 0
  }

  /** Reads a format version byte, and throws if it is not `expected`. */
  expectVersion(expected: number): void {
    const version = this.u8()
    if (version !== expected) throw this.malformed(`unsupported format version ${version}`)
  }
}
