import {
  BOOLEAN,
  BYTES,
  COPIED_BYTES,
  converted,
  type Field,
  listOf,
  optional,
  STRICT_TEXT,
  struct,
  U8,
  VARINT,
} from '../../base/bytes/fields.ts'
import type { KeySpaceName, RangeDescriptor, ReplicaDescriptor } from './coprocessor.ts'
import type { Interval, Intervals } from './intervals.ts'
import { createEntryReader, createEntryWriter, entryCodec, numberedKey } from './wire.ts'

/**
 * Key layout of a range's metadata, in the column family `meta`. A stream is the sequence of numbered commands from one
 * client. Its records let the range recognize a retried command and repeat the original response.
 *
 *     keySpace 0x00 rangeId 0x00 'd'                            -> descriptor
 *     keySpace 0x00 rangeId 0x00 'a'                            -> applied state
 *     keySpace 0x00 rangeId 0x00 'c'                            -> Raft configuration, once it has changed
 *     keySpace 0x00 rangeId 0x00 'n'                            -> uninitialized replica (replaces the other records)
 *     keySpace 0x00 rangeId 0x00 'i'                            -> marker: a snapshot is being installed
 *     keySpace 0x00 rangeId 0x00 'm'                            -> merge state, during a merge
 *     keySpace 0x00 rangeId 0x00 's' stream                     -> the stream's mark (highest applied sequence number)
 *     keySpace 0x00 rangeId 0x00 'w' stream 0x00 first u64 BE   -> cached responses, from sequence number `first`
 *
 * Key space names, range ids and stream ids contain no zero byte.
 */
const encoder = new TextEncoder()
const decoder = new TextDecoder()

export function keySpacePrefix(keySpace: string): Uint8Array {
  return encoder.encode(`${keySpace}\0`)
}

export function descriptorKey(keySpace: string, range: string): Uint8Array {
  return encoder.encode(`${keySpace}\0${range}\0d`)
}

export function appliedKey(keySpace: string, range: string): Uint8Array {
  return encoder.encode(`${keySpace}\0${range}\0a`)
}

export function configKey(keySpace: string, range: string): Uint8Array {
  return encoder.encode(`${keySpace}\0${range}\0c`)
}

export function mergeKey(keySpace: string, range: string): Uint8Array {
  return encoder.encode(`${keySpace}\0${range}\0m`)
}

export function uninitializedKey(keySpace: string, range: string): Uint8Array {
  return encoder.encode(`${keySpace}\0${range}\0n`)
}

export function markKey(keySpace: string, range: string, stream: string): Uint8Array {
  return encoder.encode(`${keySpace}\0${range}\0s${stream}`)
}

export function answersKey(keySpace: string, range: string, stream: string, first: number): Uint8Array {
  return numberedKey(Buffer.from(`${keySpace}\0${range}\0w${stream}\0`), first)
}

/** Parses a key of the range metadata column family (`meta`) into its range id, record kind and remaining bytes. */
export function recordOf(key: Uint8Array, keySpace: string): { range: string; kind: string; rest: Uint8Array } {
  const from = keySpace.length + 1
  const cut = key.indexOf(0, from)
  return {
    range: decoder.decode(key.subarray(from, cut)),
    kind: String.fromCharCode(key[cut + 1]!),
    rest: key.subarray(cut + 2),
  }
}

export function streamOf(rest: Uint8Array): string {
  return decoder.decode(rest)
}

export function answersOf(rest: Uint8Array): { stream: string; first: number } {
  const view = new DataView(rest.buffer, rest.byteOffset, rest.byteLength)
  return { stream: decoder.decode(rest.subarray(0, -9)), first: Number(view.getBigUint64(rest.length - 8)) }
}

/** Returns the smallest key greater than all keys that start with `prefix`, or undefined if there is none. */
export function afterPrefix(prefix: Uint8Array): Uint8Array | undefined {
  for (let length = prefix.length; length > 0; length--) {
    const last = prefix[length - 1]!
    if (last === 255) continue
    const end = prefix.slice(0, length)
    end[length - 1] = last + 1
    return end
  }
  return undefined
}

export interface AppliedState {
  /** Index of the last entry applied; 0 before the first. */
  index: number
  /** Timestamp of the last applied entry, in ms since 1970. */
  nowMs: number
  /** A rolling hash of all writes that the range has applied, used to detect diverged replicas. */
  hash: number
}

export function encodeApplied(state: AppliedState): Uint8Array {
  const writer = createEntryWriter(32)
  writer.varint(state.index)
  writer.varint(state.nowMs)
  writer.varint(state.hash)
  return writer.view()
}

export function decodeApplied(bytes: Uint8Array): AppliedState {
  const reader = createEntryReader(bytes)
  return { index: reader.varint(), nowMs: reader.varint(), hash: reader.varint() }
}

export interface Mark {
  /**
   * The highest sequence number among the commands that the range has applied from one sender. It is used to detect
   * duplicates.
   */
  number: number
  /** When this range last applied a command from this sender, taken from the timestamp of the log entry. */
  nowMs: number
  /**
   * The sequence numbers of a sender's commands that this range has not applied, although it has applied later ones.
   * Such gaps arise when a split sends some of the commands to the other range.
   */
  open?: Intervals
}

export function encodeMark(mark: Mark): Uint8Array {
  const writer = createEntryWriter(32)
  writer.varint(mark.number)
  writer.varint(mark.nowMs)
  for (const [from, to] of mark.open ?? []) {
    writer.varint(from)
    writer.varint(to)
  }
  return writer.view()
}

export function decodeMark(bytes: Uint8Array): Mark {
  const reader = createEntryReader(bytes)
  const mark = { number: reader.varint(), nowMs: reader.varint() }
  if (reader.done) return mark
  const open: Interval[] = []
  while (!reader.done) open.push([reader.varint(), reader.varint()])
  return { number: mark.number, nowMs: mark.nowMs, open }
}

const BOUND = optional(BOOLEAN, BYTES, undefined)
const REPLICA = struct<ReplicaDescriptor>({
  store: STRICT_TEXT,
  replica: VARINT,
  role: converted(
    U8,
    (role) => (role === 'voter' ? 1 : 2),
    (code) => (code === 1 ? 'voter' : 'learner'),
  ),
})

export const { encode: encodeDescriptor, decode: decodeDescriptor } = entryCodec(
  struct<RangeDescriptor>({
    id: STRICT_TEXT,
    service: STRICT_TEXT as Field<KeySpaceName>,
    epoch: struct({ version: VARINT, confVersion: VARINT }),
    start: BOUND,
    end: BOUND,
    replicas: listOf(REPLICA),
  }),
)

/** A descriptor within another record, with its length. Its keys are views of the input. */
export const DESCRIPTOR = converted(BYTES, encodeDescriptor, decodeDescriptor)
/** A {@link DESCRIPTOR} that outlives the input. */
export const COPIED_DESCRIPTOR = converted(COPIED_BYTES, encodeDescriptor, decodeDescriptor)
