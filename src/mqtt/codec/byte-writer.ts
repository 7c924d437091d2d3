import { assert } from '../../base/assert.ts'
import { BinaryWriter } from '../../base/bytes/binary.ts'
import { VARINT_MAX, writeVarint } from './varint.ts'

/**
 * Writes the fields of one packet into a growing buffer. The values come from the broker itself, so an invalid one is
 * an assertion failure.
 */
export class ByteWriter extends BinaryWriter {
  constructor() {
    super(128)
  }

  override varint(value: number): void {
    assert(value >= 0 && value <= VARINT_MAX, 'A variable byte integer must fit into four bytes')
    super.varint(value)
  }

  string(text: string): void {
    assert(Buffer.byteLength(text) <= 0xffff, 'A string must fit into 65,535 bytes')
    this.text16(text)
  }

  binary(bytes: Uint8Array): void {
    assert(bytes.length <= 0xffff, 'Binary data must fit into 65,535 bytes')
    this.u16(bytes.length)
    this.raw(bytes)
  }

  /**
   * Adds a length prefix to the bytes written since `offset`. The length is inserted at `offset` as a varint, and those
   * bytes move up to follow it.
   */
  insertLength(offset: number): void {
    const end = this.length
    this.varint(end - offset) // Grows the buffer by the size of the length prefix.
    const bytes = this.view()
    bytes.copyWithin(offset + this.length - end, offset, end)
    writeVarint(bytes, offset, end - offset)
  }
}
