import { deserialize, serialize } from 'node:v8'
import type { BinaryReader, BinaryWriter } from '../../../base/bytes/binary.ts'
import { BrokerError } from '../../../base/errors.ts'
import type { ResponseCodec } from '../../range/client-sessions.ts'
import { createEntryReader, createEntryWriter } from '../../range/wire.ts'

// Hot path: every replica encodes the responses to the commands of every Raft log entry. Encoding six numbers takes 1
// us with this codec. V8's serializer takes 4.5 us and leaves an off-heap object for the garbage collector to visit.

/**
 * The first byte of a response in the compact custom encoding. V8's serializer, the fallback encoding, starts with 0xff
 * instead.
 */
const FORMAT = 1
const TAG = {
  undefined: 0,
  null: 1,
  false: 2,
  true: 3,
  /** The type tag of a non-negative integer, which is encoded as a varint. */
  integer: 4,
  number: 5,
  text: 6,
  bytes: 7,
  array: 8,
  object: 9,
} as const

/** Matches a lone UTF-16 surrogate, which UTF-8 cannot encode. */
const LONE_SURROGATE = /\p{Surrogate}/u

/**
 * Encodes the responses to a range's commands, for the disk and the network. Plain values use a compact custom format.
 * Other values fall back to V8's serializer, whose output an older Node.js version may reject.
 */
export const RESPONSE_CODEC: ResponseCodec = {
  encode(responses) {
    const writer = createEntryWriter(16 + responses.length * 8)
    writer.u8(FORMAT)
    writer.varint(responses.length)
    for (const response of responses) if (!write(writer, response)) return serialize(responses)
    return writer.view()
  },
  decode(bytes) {
    if (bytes[0] !== FORMAT) return deserialize(bytes) as unknown[]
    const reader = createEntryReader(bytes)
    reader.u8()
    const responses = reader.list(read)
    reader.end()
    return responses
  },
}

/** Writes a value in this codec's compact binary format. Returns false if the format cannot represent the value. */
function write(writer: BinaryWriter, value: unknown): boolean {
  switch (typeof value) {
    case 'number':
      writeNumber(writer, value)
      return true
    case 'string':
      writer.u8(TAG.text)
      writer.text(value)
      return !LONE_SURROGATE.test(value)
    case 'boolean':
      writer.u8(value ? TAG.true : TAG.false)
      return true
    case 'undefined':
      writer.u8(TAG.undefined)
      return true
    case 'object':
      return writeObject(writer, value)
    default:
      return false
  }
}

function writeNumber(writer: BinaryWriter, value: number): void {
  if (Number.isSafeInteger(value) && value >= 0 && !Object.is(value, -0)) {
    writer.u8(TAG.integer)
    writer.varint(value)
    return
  }
  writer.u8(TAG.number)
  writer.varint(8)
  writer.f64(value)
}

function writeObject(writer: BinaryWriter, value: object | null): boolean {
  if (value === null) {
    writer.u8(TAG.null)
    return true
  }
  const prototype: unknown = Object.getPrototypeOf(value)
  if (prototype === Uint8Array.prototype || prototype === Buffer.prototype) {
    writer.u8(TAG.bytes)
    writer.bytes(value as Uint8Array)
    return true
  }
  if (prototype === Array.prototype) {
    const list = value as unknown[]
    writer.u8(TAG.array)
    writer.varint(list.length)
    for (const each of list) if (!write(writer, each)) return false
    return true
  }
  return prototype === Object.prototype && writeFields(writer, value)
}

function writeFields(writer: BinaryWriter, value: object): boolean {
  const keys = Object.keys(value)
  writer.u8(TAG.object)
  writer.varint(keys.length)
  for (const key of keys) {
    writer.text(key)
    if (LONE_SURROGATE.test(key) || !write(writer, (value as Record<string, unknown>)[key])) return false
  }
  return true
}

function read(reader: BinaryReader): unknown {
  const tag = reader.u8()
  switch (tag) {
    case TAG.undefined:
      return undefined
    case TAG.null:
      return null
    case TAG.false:
      return false
    case TAG.true:
      return true
    case TAG.integer:
      return reader.varint()
    case TAG.number: {
      const { buffer, byteOffset, length } = reader.bytes()
      if (length === 8) return new DataView(buffer, byteOffset, length).getFloat64(0)
      break
    }
    case TAG.text:
      return reader.strictText()
    case TAG.bytes:
      return new Uint8Array(reader.bytes())
    case TAG.array:
      return reader.list(read)
    case TAG.object:
      return readFields(reader)
  }
  throw new BrokerError('STORAGE_FAILED', `Cannot decode a range replica's response: the data is corrupt (tag ${tag})`)
}

function readFields(reader: BinaryReader): Record<string, unknown> {
  // Build the decoded object with `fromEntries`. Assigning to a key named `__proto__` would change the object's
  // prototype instead of creating a property.
  return Object.fromEntries(reader.list(() => [reader.strictText(), read(reader)]))
}
