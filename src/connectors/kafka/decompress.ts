/**
 * Decompresses record batches up to a size limit. The Kafka library's Snappy and LZ4 decoders are not used: they have no
 * limit, and their WebAssembly traps on invalid data, which leaks its stack until every call in the process fails.
 */
import zlib from 'node:zlib'

const CODECS = [undefined, gunzip, unsnappy, unlz4, unzstd]
/** Fewer bytes than this are copied in a loop, which is faster than a native call. */
const SHORT_COPY_BYTES = 32

const SNAPPY_MAGIC = Buffer.from('\x82SNAPPY\0', 'latin1')
const SNAPPY_HEADER_BYTES = 16

const LZ4_MAGIC = 0x184d2204
const LZ4_HAS_DICTIONARY = 0x01
const LZ4_HAS_CONTENT_CHECKSUM = 0x04
const LZ4_HAS_CONTENT_SIZE = 0x08
const LZ4_HAS_BLOCK_CHECKSUMS = 0x10
const LZ4_IS_UNCOMPRESSED = 0x8000_0000
const LZ4_MATCH_BYTES_MIN = 4

/**
 * Throws if the data is invalid, or larger than `bytesMax` once decompressed.
 * @param codec the compression bits of the batch's attributes
 */
export function decompress(codec: number, data: Buffer, bytesMax: number): Buffer {
  if (codec === 0) return data
  const run = CODECS[codec]
  if (run === undefined) throw new Error(`its compression type ${codec} is unknown`)
  try {
    return run(data, bytesMax)
  } catch (error) {
    throw (error as NodeJS.ErrnoException).code === 'ERR_BUFFER_TOO_LARGE' ? tooLarge(bytesMax) : error
  }
}

function gunzip(data: Buffer, maxOutputLength: number): Buffer {
  return zlib.gunzipSync(data, { maxOutputLength })
}

function unzstd(data: Buffer, maxOutputLength: number): Buffer {
  return zlib.zstdDecompressSync(data, { maxOutputLength })
}

/**
 * Reads one Snappy block, or several in the framing that Kafka's Java clients add:
 *
 *     magic (8 bytes) | version u32 | compatible version u32 | { length u32 | Snappy block }...
 */
function unsnappy(data: Buffer, bytesMax: number): Buffer {
  const decoder = new Decoder(data, bytesMax)
  if (data.subarray(0, SNAPPY_MAGIC.length).equals(SNAPPY_MAGIC)) {
    decoder.skip(SNAPPY_HEADER_BYTES)
    while (decoder.at < data.length) {
      const length = data.readUInt32BE(decoder.skip(4))
      snappyBlock(decoder, decoder.at + length)
    }
  } else snappyBlock(decoder, data.length)
  return decoder.output()
}

/** A block has its decompressed size as a varint, and then elements whose kind is in the low bits of their tag. */
function snappyBlock(decoder: Decoder, end: number): void {
  let expected = decoder.length
  for (let scale = 1, byte = 0x80; byte >= 0x80; scale *= 128) {
    byte = decoder.uint(1)
    expected += (byte & 0x7f) * scale
  }
  while (decoder.at < end) {
    const tag = decoder.uint(1)
    const kind = tag & 3
    const high = tag >> 2
    if (kind === 0) decoder.literal(1 + (high < 60 ? high : decoder.uint(high - 59)))
    else if (kind === 1) decoder.match(((high >> 3) << 8) + decoder.uint(1), 4 + (high & 7))
    else decoder.match(decoder.uint(kind === 2 ? 2 : 4), 1 + high)
  }
  if (decoder.at !== end || decoder.length !== expected) throw invalid()
}

/**
 * Reads LZ4 frames. Their checksums are skipped, because the batch has its own.
 *
 *     magic u32 | flags | block size | [content size u64] | [dictionary u32] | checksum
 *       | { length u32 | block | [checksum u32] }... | 0 u32 | [checksum u32]
 */
function unlz4(data: Buffer, bytesMax: number): Buffer {
  const decoder = new Decoder(data, bytesMax)
  while (decoder.at < data.length) {
    if (decoder.uint(4) !== LZ4_MAGIC) throw invalid()
    const flags = decoder.uint(1)
    decoder.skip(2 + (flags & LZ4_HAS_CONTENT_SIZE ? 8 : 0) + (flags & LZ4_HAS_DICTIONARY ? 4 : 0))
    for (let length = decoder.uint(4); length !== 0; length = decoder.uint(4)) {
      if (length >= LZ4_IS_UNCOMPRESSED) decoder.literal(length - LZ4_IS_UNCOMPRESSED)
      else lz4Block(decoder, decoder.at + length)
      if (flags & LZ4_HAS_BLOCK_CHECKSUMS) decoder.skip(4)
    }
    if (flags & LZ4_HAS_CONTENT_CHECKSUM) decoder.skip(4)
  }
  return decoder.output()
}

/** Each sequence of a block has a token with two lengths, a literal and, except for the last, a match. */
function lz4Block(decoder: Decoder, end: number): void {
  while (decoder.at < end) {
    const token = decoder.uint(1)
    decoder.literal(lz4Length(decoder, token >> 4))
    if (decoder.at < end) decoder.match(decoder.uint(2), LZ4_MATCH_BYTES_MIN + lz4Length(decoder, token & 15))
  }
  if (decoder.at !== end) throw invalid()
}

function lz4Length(decoder: Decoder, nibble: number): number {
  let length = nibble
  for (let byte = nibble === 15 ? 255 : 0; byte === 255; length += byte) byte = decoder.uint(1)
  return length
}

/** The input and output of Snappy and LZ4, which both consist of literals and matches with earlier output. */
class Decoder {
  /** The position in the input. */
  at = 0
  /** The bytes of output so far. */
  length = 0
  readonly #input: Buffer
  readonly #bytesMax: number
  #output = Buffer.alloc(0)

  constructor(input: Buffer, bytesMax: number) {
    this.#input = input
    this.#bytesMax = bytesMax
  }

  /** Returns the position of the skipped input. */
  skip(bytes: number): number {
    this.at += bytes
    if (this.at > this.#input.length) throw invalid()
    return this.at - bytes
  }

  /** Reads a little-endian number. */
  uint(bytes: number): number {
    return this.#input.readUIntLE(this.skip(bytes), bytes)
  }

  literal(bytes: number): void {
    let from = this.skip(bytes)
    const end = this.#reserve(bytes)
    if (bytes >= SHORT_COPY_BYTES) this.length += this.#input.copy(this.#output, this.length, from, this.at)
    while (this.length < end) this.#output[this.length++] = this.#input[from++]!
  }

  /** Repeats the output from `distance` bytes back. The match may overlap what it writes. */
  match(distance: number, bytes: number): void {
    if (distance === 0 || distance > this.length) throw invalid()
    const end = this.#reserve(bytes)
    const output = this.#output
    const from = this.length - distance
    while (end - this.length >= SHORT_COPY_BYTES) {
      const count = Math.min(this.length - from, end - this.length)
      output.copyWithin(this.length, from, from + count)
      this.length += count
    }
    for (; this.length < end; this.length++) output[this.length] = output[this.length - distance]!
  }

  output(): Buffer {
    return this.#output.subarray(0, this.length)
  }

  /** Makes space for more output, and returns where that output ends. */
  #reserve(bytes: number): number {
    const end = this.length + bytes
    if (end > this.#bytesMax) throw tooLarge(this.#bytesMax)
    if (end > this.#output.length) {
      const grown = Buffer.allocUnsafe(Math.min(2 * Math.max(end, this.#input.length), this.#bytesMax))
      this.#output.copy(grown, 0, 0, this.length)
      this.#output = grown
    }
    return end
  }
}

function tooLarge(bytesMax: number): Error {
  return new Error(`it has more than ${bytesMax} bytes after decompression`)
}

function invalid(): Error {
  return new Error('its compressed data is invalid')
}
