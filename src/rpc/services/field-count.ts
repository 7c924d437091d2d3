import { protobuf } from '../../base/io/libraries.ts'

/**
 * Throws if an encoded protobuf message has more than `max` fields, before decoding builds an object for each. Every entry
 * of a list or map counts as a field, unless the list is packed. Nested messages are not searched.
 */
export function checkFieldCount(message: Uint8Array, max: number): void {
  // A field takes at least two bytes.
  if (message.length <= 2 * max) return
  const reader = protobuf().Reader.create(message)
  for (let count = 1; reader.pos < reader.len; count++) {
    if (count > max) throw new RangeError(`it has more than ${max} fields and list entries`)
    reader.skipType(reader.uint32() & 7)
  }
}
