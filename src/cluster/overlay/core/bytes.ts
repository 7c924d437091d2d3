import { isUtf8 } from 'node:buffer'
import { ByteFieldReader, ByteFieldWriter } from '../../binary.ts'

/** Writes the overlay's field types. The values come from this node and are not validated. */
export class FieldWriter extends ByteFieldWriter {
  /** Writes an integer of at most 2^53 - 1 as a LEB128 varint. */
  varint(value: number): void {
    this.reserve(8)
    let rest = value
    while (rest >= 128) {
      this.buffer[this.at++] = (rest % 128) + 128
      rest = Math.floor(rest / 128)
    }
    this.buffer[this.at++] = rest
  }

  text(text: string): void {
    const length = Buffer.byteLength(text)
    this.varint(length)
    this.reserve(length)
    this.at += this.buffer.write(text, this.at)
  }

  blob(bytes: Uint8Array): void {
    this.varint(bytes.length)
    this.raw(bytes)
  }

  /** Reserves a u32 for a length that is not known yet, and returns its offset. See {@link patch}. */
  hole(): number {
    this.uint32(0)
    return this.at - 4
  }

  /** Fills a reserved length with the number of bytes written after it. */
  patch(hole: number): void {
    this.buffer.writeUInt32BE(this.at - hole - 4, hole)
  }
}

/** Reads the fields that {@link FieldWriter} writes. */
export class FieldReader extends ByteFieldReader {
  /** Reads a varint. Values above `max`, which is at most 2^53 - 1, are invalid. */
  varint(max = Number.MAX_SAFE_INTEGER): number {
    let value = 0
    for (let factor = 1; factor <= 2 ** 49; factor *= 128) {
      const byte = this.uint8()
      value += (byte & 127) * factor
      if (byte < 128) {
        if (value > max) this.bad = true
        return this.bad ? 0 : value
      }
    }
    this.bad = true
    return 0
  }

  /** Reads a UTF-8 string of `min` to `max` bytes. */
  text(min: number, max: number): string {
    const length = this.varint(max)
    if (length < min || !this.take(length)) {
      this.bad = true
      return ''
    }
    const bytes = this.buffer.subarray(this.at - length, this.at)
    if (!isUtf8(bytes)) this.bad = true
    return bytes.toString('utf8')
  }

  /** Reads a length-prefixed byte string and returns a copy. */
  blob(max: number): Uint8Array {
    const length = this.varint(max)
    if (!this.take(length)) return new Uint8Array(0)
    return new Uint8Array(this.buffer.subarray(this.at - length, this.at))
  }

  /** Returns a reader for the next `length` bytes, and skips them. */
  part(length: number): FieldReader {
    if (!this.take(length)) return new FieldReader(this.buffer, 0, 0)
    return new FieldReader(this.buffer, this.at - length, this.at)
  }
}
