import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import {
  COPIED_BYTES,
  checked,
  type Field,
  FLAG,
  listOf,
  oneOf,
  optional,
  POSITIVE,
  struct,
  U32,
  VARINT,
  variants,
} from '../../base/bytes/fields.ts'
import type { KeySpan, ScrubPacket, Segment, Verdict, Vote } from '../store/scrub/contract.ts'

/** Limits on a requested segment, which blocks the event loop while it is hashed. */
const RECORDS_MAX = 65_536
const BYTES_MAX = 64 * 1024 * 1024

const unknown = (code: number, reader: BinaryReader) => reader.malformed(`unknown code ${code} in a scrub packet`)
const upTo = (max: number): Field<number> => ({ write: VARINT.write, read: (reader) => reader.varintUpTo(max) })

const SPAN = struct<KeySpan>({ start: COPIED_BYTES, end: optional(FLAG, COPIED_BYTES, undefined) })
const SEGMENT = struct<Segment>({
  spans: checked(listOf(SPAN), (spans, reader) => {
    if (spans.length === 0) throw reader.malformed('a scrub request has no key span')
  }),
  recordsMax: upTo(RECORDS_MAX),
  bytesMax: upTo(BYTES_MAX),
})

const VOTE_KIND = oneOf(['digest', 'missed', 'none'], unknown)
const DIGEST = struct({ records: VARINT, hash: U32 })
const VOTE: Field<Vote> = {
  write(writer, vote) {
    VOTE_KIND.write(writer, typeof vote === 'string' ? vote : 'digest')
    if (typeof vote !== 'string') DIGEST.write(writer, vote)
  },
  read(reader) {
    const kind = VOTE_KIND.read(reader)
    return kind === 'digest' ? DIGEST.read(reader) : kind
  },
}

const VERDICT_TYPE = oneOf(['passed', 'outvoted', 'disputed', 'settled'], unknown)
const VERDICTS = variants<Verdict>({
  passed: { tookMs: VARINT },
  outvoted: { index: VARINT },
  disputed: { key: COPIED_BYTES },
  settled: {},
})
const VERDICT: Field<Verdict> = {
  write(writer, verdict) {
    VERDICT_TYPE.write(writer, verdict.type)
    VERDICTS.write(writer, verdict)
  },
  read: (reader) => VERDICTS.read(reader, { type: VERDICT_TYPE.read(reader) }),
}

const PACKET_TYPE = oneOf(['scrub-request', 'scrub-vote', 'scrub-verdict', 'scrub-wanted'], unknown)
const PACKETS = variants<ScrubPacket, 'range'>({
  'scrub-request': { term: VARINT, round: POSITIVE, index: POSITIVE, urgent: FLAG, segment: SEGMENT },
  'scrub-vote': { term: VARINT, round: POSITIVE, vote: VOTE, restMs: VARINT },
  'scrub-verdict': { replica: POSITIVE, verdict: VERDICT },
  'scrub-wanted': { urgent: FLAG },
})

/** Writes a byte for the packet's type, and then its fields without the range. */
export function encodeScrub(writer: BinaryWriter, packet: ScrubPacket): void {
  PACKET_TYPE.write(writer, packet.type)
  PACKETS.write(writer, packet)
}

export function decodeScrub(reader: BinaryReader, range: string): ScrubPacket {
  return PACKETS.read(reader, { type: PACKET_TYPE.read(reader), range })
}
