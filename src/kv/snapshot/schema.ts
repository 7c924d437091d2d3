import { FIRST_KEY } from '../engine/bytes.ts'
import type { Bounds, Engine } from '../engine/engine.ts'
import { createFrameReader, createFrameWriter } from '../raft/frame-bytes.ts'
import type { ReplicaId } from '../raft/index.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import { afterPrefix, recordOf } from '../range/schema.ts'
import type { FamilyWrite } from './contract.ts'

/**
 * A marker record that exists while a snapshot is being installed. If it is found at start-up, the install was
 * interrupted, and the data in the key spans that it lists must be discarded.
 *
 * It is written together with the install's first deletions, and removed in the batch that completes the install. Its
 * key and value, in the column family `meta`, are:
 *
 *     service 0x00 rangeId 0x00 'i'   -> replica id, the snapshot's log position, incomplete key spans
 */
const FORMAT = 1
const MARKER_KIND = 'i'
/**
 * The metadata records whose presence marks a replica's data as complete: the range descriptor, the applied state and
 * the Raft configuration.
 */
const LAST_KINDS = 'dac'
const BOUNDARIES_MAX = 4
/** An upper bound for all keys: no key starts with this many 0xff bytes. */
export const LATE_KEY = new Uint8Array(1024).fill(0xff)
const encoder = new TextEncoder()

export interface Marker {
  replica: ReplicaId
  snapshot: { index: number; term: number }
  /**
   * The key spans to delete before the snapshot is installed. They cover the replica's old key range and the snapshot's
   * key range.
   */
  boundaries: readonly Bounds[]
}

export function recordsPrefix(service: string, range: string): Uint8Array {
  return encoder.encode(`${service}\0${range}\0`)
}

export function markerKey(service: string, range: string): Uint8Array {
  return encoder.encode(`${service}\0${range}\0${MARKER_KIND}`)
}

/**
 * True for the metadata records that mark a range's data as complete. When a snapshot is installed, these records must
 * be written last.
 */
export function isLast(key: Uint8Array, service: string): boolean {
  return LAST_KINDS.includes(recordOf(key, service).kind)
}

export function isMarker(key: Uint8Array, service: string): boolean {
  return recordOf(key, service).kind === MARKER_KIND
}

export function encodeMarker({ replica, snapshot, boundaries }: Marker): Uint8Array {
  const bytes = createFrameWriter()
  bytes.u8(FORMAT)
  bytes.varint(replica)
  bytes.varint(snapshot.index)
  bytes.varint(snapshot.term)
  bytes.varint(boundaries.length)
  for (const { start, end } of boundaries) {
    for (const bound of [start, end]) {
      bytes.u8(bound === undefined ? 0 : 1)
      if (bound !== undefined) bytes.bytes(bound)
    }
  }
  return bytes.view()
}

export function decodeMarker(value: Uint8Array): Marker {
  const cursor = createFrameReader(value, 'the record of an unfinished snapshot install')
  const format = cursor.u8()
  if (format !== FORMAT) throw cursor.malformed(`unsupported format ${format}`)
  const replica = cursor.positive()
  const snapshot = { index: cursor.positive(), term: cursor.varint() }
  const count = cursor.varint()
  if (count > BOUNDARIES_MAX)
    throw cursor.malformed(`it lists ${count} key spans, more than the maximum of ${BOUNDARIES_MAX}`)
  const bound = () => (cursor.flag() ? cursor.bytes() : undefined)
  const boundaries = Array.from({ length: count }, (): Bounds => ({ start: bound(), end: bound() }))
  cursor.end()
  return { replica, snapshot, boundaries }
}

/** Returns the stored record that marks a snapshot install as unfinished, or null if there is none. */
export function findMarker(engine: Engine, service: string, range: string): Marker | null {
  const value = engine.get('meta', markerKey(service, range))
  return value === undefined ? null : decodeMarker(value)
}

/**
 * Returns the synced writes that begin installing a Raft snapshot: they delete the range's data and mark the install as
 * unfinished.
 * @param boundaries the key spans to delete. When the deletion is repeated after a crash, they must exclude keys that
 * another range has taken over since.
 */
export function emptyRange(
  { id, service }: Pick<RangeDescriptor, 'id' | 'service'>,
  marker: Marker,
  boundaries: readonly Bounds[] = marker.boundaries,
): FamilyWrite[] {
  const writes: FamilyWrite[] = []
  for (const { start = FIRST_KEY, end = LATE_KEY } of boundaries) {
    writes.push({ family: service, write: { type: 'deleteRange', start, end, clearsReplica: true } })
  }
  const prefix = recordsPrefix(service, id)
  writes.push({ family: 'meta', write: { type: 'deleteRange', start: prefix, end: afterPrefix(prefix)! } })
  const key = markerKey(service, id)
  writes.push({ family: 'meta', write: { type: 'put', key, value: encodeMarker(marker) } })
  return writes
}
