/**
 * The record in which a rule with `changed` remembers its last output on one topic. `rules/README.md` has the protocol.
 * Values are digests, and {@link NO_VALUE} equals no value, not even itself.
 *
 *     record = value | traits u8 | published ms f64 | count varint | { id | value | since ms f64 | contested u8 }
 */
import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import { HOLD_MS } from '../../kv/client/client.ts'
import { createEntryReader, createEntryWriter } from '../../kv/range/wire.ts'
import { damaged, lastValueSlot, slotBody } from './schema.ts'

export const NO_VALUE = ''

const HOUR_MS = 3_600_000
/** A record expires this long after its last change. Rounding up to the hour saves most writes to the expiry index. */
export const LAST_VALUE_MS = 7 * 24 * HOUR_MS
/** A claim that is never settled ends after this time, which exceeds the deadline of its outputs' writes. */
export const CLAIM_MS = HOLD_MS + 5_000
const CLAIMS_MAX = 64

/** `value` is the value of all the messages concerned, or {@link NO_VALUE} if they differ. */
export type LastValueStep =
  /** Announces outputs, unless the record {@link covers} them. */
  | { op: 'claim'; id: string; value: string; traits: number; everyMs: number }
  /**
   * Reports messages that have been handled, which erases any other value. If the claim `id` was not contested, `last`
   * becomes the record's value. `isPending` keeps the claim, because a failed write may still be applied.
   */
  | { op: 'settle'; id: string; value: string; last: string; traits: number; isPending: boolean }
  /** Gives the record a value if it has none. */
  | { op: 'ensure'; value: string }

export interface KnownValue {
  value: string
  /** A bit set of the ways in which the output was delivered. */
  traits: number
  ageMs: number
}

/** The record before a claim, or after any other step. `full` means that a quota or limit prevented the step. */
export interface LastValueResult extends KnownValue {
  outcome: 'done' | 'claimed' | 'full'
}

interface Claim {
  id: string
  value: string
  sinceMs: number
  /** True if another value was published meanwhile, so that either output may have reached a receiver last. */
  isContested: boolean
}

export interface LastValue {
  value: string
  traits: number
  publishedMs: number
  claims: Claim[]
}

/** Whether a known output makes another one unnecessary. */
export function covers(known: KnownValue, next: { value: string; traits: number; everyMs: number }): boolean {
  return isSame(known.value, next.value) && (next.traits & ~known.traits) === 0 && known.ageMs < next.everyMs
}

function isSame(a: string, b: string): boolean {
  return a === b && a !== NO_VALUE
}

/**
 * Applies a step to a slot. Returns the same slot if nothing has changed, and undefined if nothing is left to store.
 * @param isFull true if the tenant may have no further record
 */
export function stepLastValue(
  slot: Uint8Array | undefined,
  step: LastValueStep,
  nowMs: number,
  isFull: boolean,
): { slot: Uint8Array | undefined; result: LastValueResult } {
  const record =
    slot === undefined ? { value: NO_VALUE, traits: 0, publishedMs: nowMs, claims: [] } : readLastValue(slot)
  if (slot === undefined && isFull && step.op !== 'settle') return { slot, result: resultOf(record, nowMs, 'full') }
  record.claims = record.claims.filter(({ sinceMs }) => nowMs < sinceMs + CLAIM_MS)
  if (step.op === 'settle') settle(record, step)
  if (step.op === 'ensure') record.value ||= step.value
  const result = resultOf(record, nowMs, 'done')
  if (step.op === 'claim') {
    if (covers(result, step)) return { slot, result }
    if (record.value !== step.value) record.value = NO_VALUE
    result.outcome = record.claims.length < CLAIMS_MAX ? 'claimed' : 'full'
    if (result.outcome === 'claimed')
      record.claims.push({ id: step.id, value: step.value, sinceMs: nowMs, isContested: false })
  }
  if (record.value === NO_VALUE && record.claims.length === 0) return { slot: undefined, result }
  const next = writeLastValue(record, nowMs)
  return { slot: slot !== undefined && Buffer.compare(slotBody(slot), slotBody(next)) === 0 ? slot : next, result }
}

function settle(record: LastValue, step: Extract<LastValueStep, { op: 'settle' }>): void {
  const own = record.claims.find(({ id }) => id === step.id)
  const rivals = record.claims.filter((claim) => claim !== own && !isSame(claim.value, step.value))
  for (const rival of rivals) rival.isContested = true
  if (record.value !== step.value) record.value = NO_VALUE
  if (own === undefined || step.isPending) return
  record.claims = record.claims.filter((claim) => claim !== own)
  if (own.isContested || rivals.length > 0) return
  record.value = step.last
  record.traits = step.traits
  record.publishedMs = own.sinceMs
}

function resultOf(record: LastValue, nowMs: number, outcome: LastValueResult['outcome']): LastValueResult {
  return { outcome, value: record.value, traits: record.traits, ageMs: nowMs - record.publishedMs }
}

export function writeLastValue({ value, traits, publishedMs, claims }: LastValue, nowMs: number): Uint8Array {
  const writer = createEntryWriter()
  writer.text(value)
  writer.u8(traits)
  writer.f64(publishedMs)
  writer.varint(claims.length)
  for (const claim of claims) {
    writer.text(claim.id)
    writer.text(claim.value)
    writer.f64(claim.sinceMs)
    writer.u8(claim.isContested ? 1 : 0)
  }
  return lastValueSlot(writer.view(), Math.ceil((nowMs + LAST_VALUE_MS) / HOUR_MS) * HOUR_MS)
}

export function readLastValue(slot: Uint8Array): LastValue {
  const reader = createEntryReader(slotBody(slot))
  const record = {
    value: reader.text(),
    traits: reader.u8(),
    publishedMs: reader.f64(),
    claims: reader.list(readClaim),
  }
  reader.end()
  return record
}

function readClaim(reader: BinaryReader): Claim {
  return { id: reader.text(), value: reader.text(), sinceMs: reader.f64(), isContested: reader.flag() }
}

const OPS = ['claim', 'settle', 'ensure'] as const

export function writeStep(writer: BinaryWriter, step: LastValueStep): void {
  writer.u8(OPS.indexOf(step.op))
  writer.text(step.value)
  if (step.op === 'ensure') return
  writer.text(step.id)
  writer.u8(step.traits)
  if (step.op === 'claim') return writer.f64(step.everyMs)
  writer.text(step.last)
  writer.u8(step.isPending ? 1 : 0)
}

export function readStep(reader: BinaryReader): LastValueStep {
  const op = OPS[reader.u8()]
  if (op === undefined) throw damaged("a command on a rule's last value has an unknown operation code")
  const value = reader.text()
  if (op === 'ensure') return { op, value }
  const [id, traits] = [reader.text(), reader.u8()]
  if (op === 'claim') return { op, id, value, traits, everyMs: reader.f64() }
  return { op, id, value, traits, last: reader.text(), isPending: reader.flag() }
}
