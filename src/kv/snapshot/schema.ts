import {
  BYTES,
  boundedListOf,
  FLAG,
  optional,
  POSITIVE,
  struct,
  VARINT,
  type ValueOf,
  versioned,
  whole,
} from '../../base/bytes/fields.ts'
import { FIRST_KEY } from '../engine/bytes.ts'
import type { Bounds, Engine } from '../engine/engine.ts'
import { createFrameReader, createFrameWriter } from '../raft/frame-bytes.ts'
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
 *     keySpace 0x00 rangeId 0x00 'i'   -> replica id, the snapshot's log position, incomplete key spans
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

const BOUND = optional(FLAG, BYTES, undefined)
const SPAN = struct<Bounds>({ start: BOUND, end: BOUND })

export type Marker = ValueOf<typeof MARKER>
const MARKER = struct({
  replica: POSITIVE,
  snapshot: struct({ index: POSITIVE, term: VARINT }),
  /**
   * The key spans to delete before the snapshot is installed. They cover the replica's old key range and the snapshot's
   * key range.
   */
  boundaries: boundedListOf(
    SPAN,
    BOUNDARIES_MAX,
    (count) => `it lists ${count} key spans, more than the maximum of ${BOUNDARIES_MAX}`,
  ),
})
const RECORD = whole(versioned(FORMAT, (format, reader) => reader.malformed(`unsupported format ${format}`), MARKER))

export function recordsPrefix(keySpace: string, range: string): Uint8Array {
  return encoder.encode(`${keySpace}\0${range}\0`)
}

export function markerKey(keySpace: string, range: string): Uint8Array {
  return encoder.encode(`${keySpace}\0${range}\0${MARKER_KIND}`)
}

/**
 * True for the metadata records that mark a range's data as complete. When a snapshot is installed, these records must
 * be written last.
 */
export function isLast(key: Uint8Array, keySpace: string): boolean {
  return LAST_KINDS.includes(recordOf(key, keySpace).kind)
}

export function isMarker(key: Uint8Array, keySpace: string): boolean {
  return recordOf(key, keySpace).kind === MARKER_KIND
}

export function encodeMarker(marker: Marker): Uint8Array {
  const writer = createFrameWriter()
  RECORD.write(writer, marker)
  return writer.view()
}

export function decodeMarker(value: Uint8Array): Marker {
  return RECORD.read(createFrameReader(value, 'the record of an unfinished snapshot install'))
}

/** Returns the stored record that marks a snapshot install as unfinished, or null if there is none. */
export function findMarker(engine: Engine, keySpace: string, range: string): Marker | null {
  const value = engine.get('meta', markerKey(keySpace, range))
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
