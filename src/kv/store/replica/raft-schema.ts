import type { BinaryReader } from '../../../base/bytes/binary.ts'
import {
  BOOLEAN,
  converted,
  listOf,
  STRICT_TEXT,
  struct,
  trailing,
  VARINT,
  type ValueOf,
  versioned,
  whole,
} from '../../../base/bytes/fields.ts'
import { BrokerError } from '../../../base/errors.ts'
import type { ConfigChange, ConfState, Entry, HardState, MemberChange } from '../../raft/index.ts'
import { MEMBERS, writeChange } from '../../raft/wire.ts'
import { DESCRIPTOR } from '../../range/schema.ts'
import { createEntryReader, createEntryWriter, entryCodec, numberedKey } from '../../range/wire.ts'

/**
 * Key layout of the Raft logs, in the column family `raft`:
 *
 *     rangeId 0x00 'e' index u64 BE   -> log entry
 *     rangeId 0x00 's'                -> Raft hard state, and the position up to which the log is compacted
 *     rangeId 0x00 'g'                -> tombstone of a deleted replica
 *     0x00 'g'                        -> present if this disk has ever lost writes, without knowing which
 *
 * A tombstone holds the highest id of a deleted replica of the range. If the range was merged into another one, it also
 * names that range.
 */
const encoder = new TextEncoder()
const TYPES = ['command', 'config', 'empty'] as const
const LEAVES = ['auto', 'explicit'] as const
const FORMAT = 1
const ENTRY_MARK = 0x65
const INDEX_BYTES = 8

export interface LogState {
  hardState: HardState
  compacted: { index: number; term: number }
}

export function logPrefix(range: string): Uint8Array {
  return encoder.encode(`${range}\0`)
}

export function stateKey(range: string): Uint8Array {
  return encoder.encode(`${range}\0s`)
}

export function entryKey(range: string, index: number): Uint8Array {
  return numberedKey(Buffer.from(`${range}\0e`), index)
}

/** Returns the Raft log index that a log entry's storage key contains. Returns null for any other kind of key. */
export function indexOf(key: Uint8Array): number | null {
  const at = key.length - INDEX_BYTES
  if (at < 2 || key[at - 1] !== ENTRY_MARK || key.indexOf(0) !== at - 2) return null
  return Number(new DataView(key.buffer, key.byteOffset, key.byteLength).getBigUint64(at))
}

/** Returns the id of the range that a key in the column family `raft` belongs to. */
export function rangeOfKey(key: Uint8Array): string {
  return Buffer.from(key.subarray(0, Math.max(0, key.indexOf(0)))).toString()
}

export function encodeState({ hardState, compacted }: LogState): Uint8Array {
  const writer = createEntryWriter(48)
  writer.u8(FORMAT)
  writer.varint(hardState.term)
  writer.varint(hardState.vote ?? 0)
  writer.varint(hardState.commit)
  writer.varint(compacted.index)
  writer.varint(compacted.term)
  return writer.view()
}

export function decodeState(bytes: Uint8Array): LogState {
  const reader = createEntryReader(bytes)
  expectFormat(reader.u8())
  const hardState = { term: reader.varint(), vote: reader.varint() || null, commit: reader.varint() }
  const compacted = { index: reader.varint(), term: reader.varint() }
  reader.end()
  return { hardState, compacted }
}

export function encodeLogEntry({ term, type, data, change }: Entry): Uint8Array {
  const writer = createEntryWriter(data.length + 32)
  writer.u8(FORMAT)
  writer.varint(term)
  writer.u8(TYPES.indexOf(type))
  if (change !== null) writeChange(writer, change)
  writer.bytes(data)
  return writer.view()
}

export function decodeLogEntry(index: number, bytes: Uint8Array): Entry {
  const reader = createEntryReader(bytes)
  expectFormat(reader.u8())
  const term = reader.varint()
  const type = TYPES[reader.u8()]
  if (type === undefined) throw new BrokerError('STORAGE_FAILED', `Cannot read log entry ${index}: unknown entry type`)
  const change = type === 'config' ? decodeChange(reader) : null
  const data = reader.bytes()
  reader.end()
  return { index, term, type, data, change }
}

function decodeChange(reader: BinaryReader): ConfigChange {
  const leave = LEAVES[reader.u8()]
  const members: MemberChange[] = []
  for (let left = reader.varint(); left > 0; left--) {
    const type = MEMBERS[reader.u8()]
    if (type === undefined)
      throw new BrokerError('STORAGE_FAILED', 'Cannot read a Raft membership change: unknown member change type')
    members.push({ type, id: reader.varint() })
  }
  if (leave === undefined)
    throw new BrokerError('STORAGE_FAILED', 'Cannot read a Raft membership change: unknown joint consensus mode')
  return { members, leave }
}

function expectFormat(format: number): void {
  if (format !== FORMAT) throw unsupported(format)
}

function unsupported(format: number): BrokerError {
  return new BrokerError('STORAGE_FAILED', `Cannot read the Raft log: unsupported format ${format}`)
}

/** Maps the id of each replica of a range to the id of the store that holds it. */
export type Place = ValueOf<typeof PLACE>
const PLACE = struct({ replica: VARINT, store: STRICT_TEXT })

const IDS = listOf(VARINT)
const CONF_STATE = struct<ConfState>({
  voters: IDS,
  outgoing: IDS,
  learners: IDS,
  learnersNext: IDS,
  autoLeave: BOOLEAN,
})
const CONFIG = entryCodec(whole(versioned(FORMAT, unsupported, struct({ config: CONF_STATE, next: VARINT }))))

/**
 * Encodes a Raft group's membership, for storing with the range's other metadata in the column family `meta`.
 * @param next the id that the next replica added to the group will get
 */
export function encodeConfig(config: ConfState, next: number): Uint8Array {
  return CONFIG.encode({ config, next })
}

export const decodeConfig = CONFIG.decode

export function tombstoneKey(range: string): Uint8Array {
  return encoder.encode(`${range}\0g`)
}

export const LOSS_KEY = tombstoneKey('')

/**
 * Records that a range was merged into the range `into`, so that no replica of it is ever created again. `version` is
 * the version of the key boundaries at the merge.
 */
export type Absorption = ValueOf<typeof ABSORPTION>
const ABSORPTION = struct({ into: STRICT_TEXT, version: VARINT })

export type ReplicaTombstone = ReturnType<typeof decodeTombstone>
const TOMBSTONE = entryCodec(whole(struct({ replica: VARINT, absorption: trailing(ABSORPTION, null) })))

export function encodeTombstone(replica: number, absorption: Absorption | null = null): Uint8Array {
  return TOMBSTONE.encode({ replica, absorption })
}

export const decodeTombstone = TOMBSTONE.decode

const POSITION = struct({ index: VARINT, term: VARINT })
const POSITION_OR_NULL = converted(
  POSITION,
  (position: ValueOf<typeof POSITION> | null) => position ?? { index: 0, term: 0 },
  (position) => (position.index === 0 ? null : position),
)

/** The metadata record of an uninitialized range replica, which is waiting for its first snapshot. */
export type UninitializedRecord = ValueOf<typeof UNINITIALIZED>
const UNINITIALIZED = struct({
  replica: VARINT,
  /**
   * The Raft index and term of the snapshot for whose installation this replica deleted its data. If the installation
   * never finishes, the replica votes in elections as if its log ended there. See {@link RaftOptions.emptiedFor}.
   */
  emptiedFor: POSITION_OR_NULL,
  /**
   * What this empty replica last knew of its range: the key boundaries and the list of replicas. It either learned this
   * from another node, or kept it when it deleted its data to install a snapshot.
   */
  descriptor: DESCRIPTOR,
})

export const { encode: encodeUninitialized, decode: decodeUninitialized } = entryCodec(
  whole(versioned(FORMAT, unsupported, UNINITIALIZED)),
)

const PLACES = entryCodec<readonly Place[]>(whole(listOf(PLACE)))

/** Encodes the payload of a Raft configuration entry, which lists the stores of the replicas that the entry adds. */
export const encodePlaces = PLACES.encode

/**
 * Decodes the payload of a Raft log entry that changes the membership. It lists each added replica together with the
 * store that holds it. The payload is empty for the entry that ends joint consensus.
 */
export function decodePlaces(bytes: Uint8Array): readonly Place[] {
  return bytes.length === 0 ? [] : PLACES.decode(bytes)
}
