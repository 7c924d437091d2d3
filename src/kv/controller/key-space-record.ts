import { listOf, STRICT_TEXT, struct, VARINT, type ValueOf } from '../../base/bytes/fields.ts'
import { entryCodec } from '../range/wire.ts'

/** The section of the cluster settings that has one record for each key space in use, under the key space's name. */
export const KEY_SPACES_SECTION = 'key-spaces'

/** A voter of a key space's first range. The record is the list of them, in the order of their replica ids. */
export type FirstVoter = ValueOf<typeof FIRST_VOTER>
const FIRST_VOTER = struct({
  store: STRICT_TEXT,
  /** The node's registered incarnation when it was chosen, or 0 if it had none. */
  incarnation: VARINT,
})

export const { encode: encodeFirstVoters, decode: decodeFirstVoters } = entryCodec(listOf(FIRST_VOTER))
