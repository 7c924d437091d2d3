import { BinaryReader, BinaryWriter, binaryFormat } from '../../base/binary.ts'
import type { Route } from '../contract.ts'
import { readRoute, routeKey, routeValue } from './schema.ts'

/**
 * One addition or removal of a subscription route, both decoded (to update memory) and encoded (for the Raft log and
 * the storage engine).
 */
export interface RouteCommand {
  op: 'add' | 'remove'
  route: Route
  key: Uint8Array
  value: Uint8Array
}

/**
 * The format version of a batch of subscription route changes in the Raft log. The keys in a batch usually share a
 * prefix (tenant and leading topic levels). So each key is stored as the number of leading bytes that it shares with
 * the previous key, followed by its remaining bytes:
 *
 *     version u8 | count varint | { op u8 | shared varint | rest varint | rest of key | value length u8 | value }
 */
const BATCH_VERSION = 1
const OP_ADD = 1
const OP_REMOVE = 2
/**
 * An upper bound on the bytes that encoding adds to a route change's key and value. The operation takes 1 byte and the
 * value's length 1. Two varints describe the key's length, and take up to 3 bytes each because keys are at most 200 KB.
 */
const COMMAND_OVERHEAD_BYTES = 8
/**
 * Buffer space for the header of an encoded batch: 6 bytes for its version and count. 8 more are added because
 * `BinaryWriter` reserves that many before it writes any varint.
 */
const HEADER_BYTES = 6 + 8
const FORMAT = binaryFormat('a batch of subscription route changes', 'STORAGE_FAILED', 4)

export function routeCommand(op: 'add' | 'remove', route: Route): RouteCommand {
  return { op, route, key: routeKey(route), value: routeValue(route) }
}

export function encodeCommands(commands: readonly RouteCommand[]): Uint8Array {
  let bytesMax = HEADER_BYTES
  for (const { key, value } of commands) bytesMax += COMMAND_OVERHEAD_BYTES + key.length + value.length
  const writer = new BinaryWriter(bytesMax)
  writer.u8(BATCH_VERSION)
  writer.varint(commands.length)
  let last: Uint8Array = new Uint8Array(0)
  for (const { op, key, value } of commands) {
    const shared = sharedPrefix(last, key)
    writer.u8(op === 'add' ? OP_ADD : OP_REMOVE)
    writer.varint(shared)
    writer.bytes(shared === 0 ? key : key.subarray(shared))
    writer.u8(value.length)
    writer.raw(value)
    last = key
  }
  return writer.view()
}

/**
 * Decodes a Raft log entry into its list of subscription route changes. Throws STORAGE_FAILED if the bytes are not a
 * valid batch.
 */
export function decodeCommands(entry: Uint8Array): RouteCommand[] {
  const reader = new BinaryReader(entry, FORMAT)
  const version = reader.u8()
  if (version !== BATCH_VERSION) throw reader.malformed(`unknown version ${version}`)
  const count = reader.varint()
  const commands: RouteCommand[] = []
  let last: Uint8Array = new Uint8Array(0)
  for (let i = 0; i < count; i++) {
    const op = reader.u8()
    if (op !== OP_ADD && op !== OP_REMOVE) throw reader.malformed(`unknown operation ${op}`)
    const shared = reader.varint()
    if (shared > last.length)
      throw reader.malformed('a key claims to share more bytes with the previous key than that key has')
    const rest = reader.bytes()
    const key = new Uint8Array(shared + rest.length)
    key.set(last.subarray(0, shared))
    key.set(rest, shared)
    const value = reader.raw(reader.u8()).slice()
    commands.push({ op: op === OP_ADD ? 'add' : 'remove', route: readRoute(key, value), key, value })
    last = key
  }
  reader.end()
  return commands
}

function sharedPrefix(a: Uint8Array, b: Uint8Array): number {
  const limit = Math.min(a.length, b.length)
  let i = 0
  while (i < limit && a[i] === b[i]) i++
  return i
}
