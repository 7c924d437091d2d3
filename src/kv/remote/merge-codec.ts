import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import { encodeDescriptor } from '../range/schema.ts'
import type { MergeRequest, MergeResponse } from '../store/transport/packet.ts'

/**
 * The outcomes of a request to freeze or unfreeze a range for a merge. An outcome is sent as its index in this list.
 */
const STATES = ['frozen', 'thawed', 'refused'] as const
const NAME_BYTES_MAX = 255
const REASON_BYTES_MAX = 4_096
/** Maximum number of store ids that a merge request may list. A request with more is malformed. */
const STORES_MAX = 256

export function encodeMergeRequest(bytes: BinaryWriter, { left, version, stores, thaw }: MergeRequest): void {
  bytes.text(left)
  bytes.varint(version)
  bytes.u8(thaw ? 1 : 0)
  bytes.texts(stores)
}

export function decodeMergeRequest(cursor: BinaryReader, range: string): MergeRequest {
  const head = { range, left: cursor.name(NAME_BYTES_MAX), version: cursor.varint(), thaw: cursor.flag() }
  const count = cursor.varint()
  if (count > STORES_MAX) throw cursor.malformed(`it lists ${count} stores, but the limit is ${STORES_MAX}`)
  return { type: 'merge-ask', ...head, stores: Array.from({ length: count }, () => cursor.name(NAME_BYTES_MAX)) }
}

export function encodeMergeResponse(bytes: BinaryWriter, answer: MergeResponse): void {
  const { right, version, state, descriptor, index, term, reason } = answer
  bytes.text(right)
  bytes.varint(version)
  bytes.u8(STATES.indexOf(state))
  bytes.u8(descriptor === null ? 0 : 1)
  if (descriptor !== null) bytes.bytes(encodeDescriptor(descriptor))
  bytes.varint(index)
  bytes.varint(term)
  if (state === 'refused') bytes.text(reason)
}

export function decodeMergeResponse(
  cursor: BinaryReader,
  range: string,
  readDescriptor: (cursor: BinaryReader) => RangeDescriptor,
): MergeResponse {
  const head = { range, right: cursor.name(NAME_BYTES_MAX), version: cursor.varint() }
  const state = STATES[cursor.u8()]
  if (state === undefined) throw cursor.malformed('unknown merge state')
  const descriptor = cursor.flag() ? readDescriptor(cursor) : null
  const place = { index: cursor.varint(), term: cursor.varint() }
  const reason = state === 'refused' ? cursor.name(REASON_BYTES_MAX) : ''
  return { type: 'merge-answer', ...head, state, descriptor, ...place, reason }
}
