/**
 * The packed forms of records. A block is stored, and a page is the result of a read.
 *
 *     block = version u8 | time ms varint | { offset - previous offset varint | length varint | message }
 *     page  = { offset varint | time ms varint | length varint | message }
 *
 * Hot path: a message is encoded once, when it is appended. From then on it is copied as bytes until a reader decodes it.
 */
import { asBuffer, BinaryReader, BinaryWriter, binaryFormat } from '../../base/bytes/binary.ts'
import { shortLived } from '../../base/bytes/slab.ts'
import { type Message, messageBytes, readTopic, STORED_MESSAGE, writeMessage } from '../../domain/message.ts'
import type { StreamRecord } from '../contract.ts'
import { indexedTopic, indexKey } from './schema.ts'

const VERSION = 1
const FORMAT = binaryFormat('a block of a stream', 'STORAGE_FAILED')

/** Records with one time, in ascending order of their offsets. */
export interface Block {
  timeMs: number
  offsets: number[]
  messages: Buffer[]
}

export function packMessage(message: Message): Buffer {
  const bytes = asBuffer(shortLived.allocate(messageBytes(message)))
  writeMessage(bytes, 0, message)
  return bytes
}

export function encodeBlock({ timeMs, offsets, messages }: Block): Uint8Array {
  let capacity = 32
  for (const message of messages) capacity += message.length + 4
  const writer = new BinaryWriter(capacity)
  writer.u8(VERSION)
  writer.varint(timeMs)
  for (let at = 0; at < messages.length; at++) {
    writer.varint(at === 0 ? offsets[0]! : offsets[at]! - offsets[at - 1]!)
    writer.bytes(messages[at]!)
  }
  return writer.view()
}

/**
 * Decodes the records of a block whose stored message is accepted by `selects`, or all of them. The messages are views
 * into `bytes`.
 */
export function decodeBlock(bytes: Uint8Array, selects?: (source: Buffer, at: number) => boolean): Block {
  const source = asBuffer(bytes)
  const reader = openBlock(source)
  const block: Block = { timeMs: reader.varint(), offsets: [], messages: [] }
  for (let offset = 0; !reader.done;) {
    offset += reader.varint()
    const length = reader.varint()
    if (selects === undefined || selects(source, source.length - reader.left)) {
      block.offsets.push(offset)
      block.messages.push(reader.raw(length))
    } else reader.skip(length)
  }
  return block
}

/** Returns the time and offset of a block's first record. */
export function firstOfBlock(bytes: Uint8Array): { timeMs: number; offset: number } {
  const reader = openBlock(asBuffer(bytes))
  return { timeMs: reader.varint(), offset: reader.varint() }
}

function openBlock(bytes: Buffer): BinaryReader<Buffer> {
  const reader = new BinaryReader(bytes, FORMAT)
  reader.expectVersion(VERSION)
  return reader
}

/** Returns the index keys of the block with this end, by indexed topic. */
export function indexKeysOf(index: Uint8Array, end: number, messages: readonly Buffer[]): Map<string, Uint8Array> {
  const keys = new Map<string, Uint8Array>()
  for (const message of messages) {
    const topic = indexedTopic(readTopic(message, 0))
    if (!keys.has(topic)) keys.set(topic, indexKey(index, topic, end))
  }
  return keys
}

export function addToPage(page: BinaryWriter, offset: number, timeMs: number, message: Uint8Array): void {
  page.varint(offset)
  page.varint(timeMs)
  page.bytes(message)
}

export function decodePage(page: Uint8Array, partition: number): StreamRecord[] {
  const reader = new BinaryReader(asBuffer(page), FORMAT)
  const records: StreamRecord[] = []
  while (!reader.done) {
    records.push({
      partition,
      offset: reader.varint(),
      timeMs: reader.varint(),
      stamp: undefined,
      message: reader.nested(STORED_MESSAGE),
    })
  }
  return records
}
