import { BinaryReader, BinaryWriter, binaryFormat } from '../../base/bytes/binary.ts'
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
 * The format version of a batch of subscription route changes in the Raft log. A batch is this version (1 byte), the
 * number of changes (varint), and the changes. Consecutive keys usually share a prefix (tenant and leading topic
 * levels), which is not repeated. Each change consists of:
 * - the operation (1 byte)
 * - the number of leading bytes that its key shares with the previous key (varint)
 * - the length of the rest of the key (varint), and that rest
 * - the length of the value (1 byte), and the value
 */
const BATCH_VERSION = 1
const OP_ADD = 1
const OP_REMOVE = 2
/**
 * Encoding a route change adds at most this many bytes to its key and value: 1 for the operation, 1 for the value's
 * length, and 6 for the key's length. The key's length is written in two parts, the prefix shared with the previous key
 * and the rest. Each part takes up to 3 bytes, because keys are at most 200 KB.
 */
const COMMAND_OVERHEAD_BYTES = 8
/**
 * The buffer space to allocate for the header of a batch of route changes. The version and the count take up to 6
 * bytes. The other 8 are slack, because `BinaryWriter` requires 8 free bytes before it writes a varint.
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
    // Pooled buffers need no memory block of their own. The storage engines copy what they keep.
    const key = Buffer.allocUnsafe(shared + rest.length)
    for (let at = 0; at < shared; at++) key[at] = last[at]!
    key.set(rest, shared)
    const value = Buffer.from(reader.raw(reader.u8()))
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
