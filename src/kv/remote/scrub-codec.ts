import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import type { KeySpan, ScrubPacket, Segment, Verdict, Vote } from '../store/scrub/contract.ts'

const TYPES = ['scrub-request', 'scrub-vote', 'scrub-verdict', 'scrub-wanted'] as const
const VOTES = ['digest', 'missed', 'none'] as const
const VERDICTS = ['passed', 'outvoted', 'disputed', 'settled'] as const
/** Limits on a requested segment, which blocks the event loop while it is hashed. */
const RECORDS_MAX = 65_536
const BYTES_MAX = 64 * 1024 * 1024

/** Writes a byte for the packet's type, and then its fields in the order of their declaration, without the range. */
export function encodeScrub(bytes: BinaryWriter, packet: ScrubPacket): void {
  bytes.u8(TYPES.indexOf(packet.type))
  if (packet.type === 'scrub-wanted') return bytes.u8(Number(packet.urgent))
  if (packet.type === 'scrub-verdict') {
    bytes.varint(packet.replica)
    return encodeVerdict(bytes, packet.verdict)
  }
  bytes.varint(packet.term)
  bytes.varint(packet.round)
  if (packet.type === 'scrub-vote') {
    encodeVote(bytes, packet.vote)
    return bytes.varint(packet.restMs)
  }
  bytes.varint(packet.index)
  bytes.u8(Number(packet.urgent))
  encodeSegment(bytes, packet.segment)
}

export function decodeScrub(cursor: BinaryReader, range: string): ScrubPacket {
  const type = oneOf(cursor, TYPES)
  if (type === 'scrub-wanted') return { type, range, urgent: cursor.flag() }
  if (type === 'scrub-verdict') return { type, range, replica: cursor.positive(), verdict: decodeVerdict(cursor) }
  const [term, round] = [cursor.varint(), cursor.positive()]
  if (type === 'scrub-vote') return { type, range, term, round, vote: decodeVote(cursor), restMs: cursor.varint() }
  return { type, range, term, round, index: cursor.positive(), urgent: cursor.flag(), segment: decodeSegment(cursor) }
}

function encodeSegment(bytes: BinaryWriter, { spans, recordsMax, bytesMax }: Segment): void {
  bytes.varint(spans.length)
  for (const { start, end } of spans) {
    bytes.bytes(start)
    bytes.u8(Number(end !== undefined))
    if (end !== undefined) bytes.bytes(end)
  }
  bytes.varint(recordsMax)
  bytes.varint(bytesMax)
}

function decodeSegment(cursor: BinaryReader): Segment {
  const spans = cursor.list((): KeySpan => ({ start: keyOf(cursor), end: cursor.flag() ? keyOf(cursor) : undefined }))
  if (spans.length === 0) throw cursor.malformed('a scrub request has no key span')
  return { spans, recordsMax: cursor.varintUpTo(RECORDS_MAX), bytesMax: cursor.varintUpTo(BYTES_MAX) }
}

function encodeVote(bytes: BinaryWriter, vote: Vote): void {
  bytes.u8(VOTES.indexOf(typeof vote === 'string' ? vote : 'digest'))
  if (typeof vote === 'string') return
  bytes.varint(vote.records)
  bytes.u32(vote.hash)
}

function decodeVote(cursor: BinaryReader): Vote {
  const kind = oneOf(cursor, VOTES)
  return kind === 'digest' ? { records: cursor.varint(), hash: cursor.u32() } : kind
}

function encodeVerdict(bytes: BinaryWriter, verdict: Verdict): void {
  bytes.u8(VERDICTS.indexOf(verdict.type))
  if (verdict.type === 'passed') bytes.varint(verdict.tookMs)
  else if (verdict.type === 'outvoted') bytes.varint(verdict.index)
  else if (verdict.type === 'disputed') bytes.bytes(verdict.key)
}

function decodeVerdict(cursor: BinaryReader): Verdict {
  const type = oneOf(cursor, VERDICTS)
  if (type === 'passed') return { type, tookMs: cursor.varint() }
  if (type === 'outvoted') return { type, index: cursor.varint() }
  return type === 'disputed' ? { type, key: keyOf(cursor) } : { type }
}

function oneOf<Name>(cursor: BinaryReader, names: readonly Name[]): Name {
  const code = cursor.u8()
  if (code >= names.length) throw cursor.malformed(`unknown code ${code} in a scrub packet`)
  return names[code]!
}

/** Returns a copy, because the key outlives the network frame's buffer. */
function keyOf(cursor: BinaryReader): Uint8Array {
  return new Uint8Array(cursor.bytes())
}
