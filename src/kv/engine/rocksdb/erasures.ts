/**
 * The key spans whose old values still have to leave the disk. Each is recorded among the engine's internal keys, in the
 * batch that deletes the values, and stays until a pass of the reclaimer has removed them.
 *
 *     'erase' id u64 BE -> index of the family in FAMILIES u8 | length of start u32 BE | start | end
 *
 * A span whose erasure rewrites its family is first held, so that many share one pass:
 *
 *     held -> the shared values are collected -> waiting -> pass
 */

import { asBuffer } from '../../../base/bytes/binary.ts'
import { type Pace, restMs } from '../../../base/scheduling/rest.ts'
import type { Clock } from '../../../base/time/clock.ts'
import { compareBytes, within } from '../bytes.ts'
import { decodeNumber, encodeNumber } from '../disk/layout.ts'
import type { InternalPut } from '../disk/write-group.ts'
import { type Batch, FAMILIES, type Family, type Span } from '../engine.ts'
import { erasedBy } from '../erasure.ts'
import { isRewrittenToErase } from './tuning.ts'

export const ERASURE_KEYS = { gte: Buffer.from('erase'), lt: Buffer.from('erasf') }
const HEADER_BYTES = 5

/** An erasure waits this long, so that one pass covers all steps of a purge or deletion. */
const ERASE_DELAY_MS = 5_000
/** Expired data waits this long, unless it is worth a pass. Under steady writes, RocksDB compacts most of it meanwhile. */
const EXPIRY_DELAY_MS = 3_600_000
/** A rewrite is held this long, and until the rest after the previous one has ended. */
const REWRITE_DELAY_MS = 30_000
const REWRITE_PACE: Pace = { share: 0.2, msMin: 120_000, msMax: 3_600_000 }
/** This many spans start a pass without further delay. */
const SPANS_MAX = 4_096
/**
 * A stream at its size limit shrinks by a segment and grows again, so that much expired data is offset against earlier
 * writes: at most this many bytes, and this fraction of the family.
 */
const CREDIT = { bytesMax: 128 * 1024 * 1024, share: 1 / 8 }

export interface FamilySpan extends Span {
  family: Family
}

interface Erasure extends FamilySpan {
  key: Uint8Array
}

export interface ErasuresSource {
  clock: Clock
  /** The stored records, as alternating keys and values. */
  rows: readonly Uint8Array[]
  isEmpty(family: Family, span: Span): boolean
  fileBytes(family: Family): number
  /** Deletes the shared values that no written key refers to. Resolves to false if that failed. */
  collectShared(): Promise<boolean>
  /** Deletes some of the engine's internal keys. Resolves when that and all earlier batches are written. */
  remove(keys: readonly Uint8Array[]): Promise<void>
}

export class Erasures {
  /** The held erasures stay held while this returns false. */
  isRewriteRequired = (): boolean => true
  readonly #source: ErasuresSource
  /** The erasures that no pass is working on. */
  #waiting = new Set<Erasure>()
  /** The waiting erasures that a following span can extend, by family and end key. */
  readonly #byEnd = new Map<string, Erasure>()
  /** For each family with expiries, the bytes written less the bytes expired since the last pass. */
  readonly #balances = new Map<Family, number>()
  #dueMs = Number.POSITIVE_INFINITY
  #lastId = 0
  #held: Erasure[] = []
  #heldSinceMs = 0
  /** No held erasure is released before this time. It is infinite from a release to the end of its pass. */
  #restUntilMs = Number.NEGATIVE_INFINITY

  constructor(source: ErasuresSource) {
    this.#source = source
    const { rows } = source
    for (let at = 0; at < rows.length; at += 2) this.#enqueue(decode(rows[at]!, asBuffer(rows[at + 1]!)))
    if (rows.length === 0) return
    this.#lastId = decodeNumber(rows.at(-2)!.subarray(ERASURE_KEYS.gte.length))
    this.#dueIn(ERASE_DELAY_MS)
  }

  /** Returns the records that must be written with this batch, if any. It is called for every batch. */
  record({ writes }: Batch): InternalPut[] | undefined {
    let changed: Set<Erasure> | undefined
    for (const { family, write } of writes) {
      if (write.type !== 'deleteRange' && write.erases === undefined) continue
      const erased = erasedBy(family, write)
      if (erased !== null) {
        if (erased === write && this.#deletesNothing(family, erased, writes)) continue
        changed = (changed ?? new Set()).add(this.#add(family, erased, ERASE_DELAY_MS))
      } else if (write.type === 'deleteRange' && write.expiredBytes !== undefined) {
        const balance = this.#balances.get(family) ?? this.#creditMax(family)
        this.#balances.set(family, balance - write.expiredBytes)
        changed = (changed ?? new Set()).add(this.#add(family, write, EXPIRY_DELAY_MS))
      }
    }
    return changed && [...changed].map((erasure) => ({ key: erasure.key, value: encode(erasure) }))
  }

  onWritten(family: Family, bytes: number): void {
    const balance = this.#balances.get(family)
    if (balance !== undefined) this.#balances.set(family, Math.min(balance + bytes, this.#creditMax(family)))
  }

  /** Prepares the held erasures for a pass, if their time has come. Never rejects. */
  async release(): Promise<void> {
    const dueMs = Math.max(this.#heldSinceMs + REWRITE_DELAY_MS, this.#restUntilMs)
    if (this.#held.length === 0 || this.#source.clock.monotonic() < dueMs || !this.isRewriteRequired()) return
    const released = this.#held.splice(0)
    this.#restUntilMs = Number.POSITIVE_INFINITY
    if ((await this.#written()) && (await this.#source.collectShared())) {
      for (const erasure of released) this.#waiting.add(erasure)
      this.#dueIn(0)
    } else {
      this.#held.push(...released)
      this.#restAfter(this.#source.clock.monotonic())
    }
  }

  /** Whether a pass should start. Expired data is worth one if a family has shrunk by `gainMin` bytes. */
  isDue(gainMin: number, urgent: boolean): boolean {
    if (this.#waiting.size === 0) return false
    if (this.#source.clock.monotonic() >= this.#dueMs || this.#waiting.size >= SPANS_MAX) return true
    return [...this.#balances].some(([family, balance]) => (urgent ? this.#creditMax(family) : 0) - balance >= gainMin)
  }

  /** Passes all waiting spans to `erase`. If that resolves to false, they wait for the next pass. */
  async run(erase: (spans: FamilySpan[]) => Promise<boolean>): Promise<void> {
    const taken = [...this.#waiting]
    this.#waiting = new Set()
    this.#byEnd.clear()
    this.#dueMs = Number.POSITIVE_INFINITY
    for (const family of this.#balances.keys()) this.#balances.set(family, 0)
    const startedMs = this.#source.clock.monotonic()
    const isErased =
      (await this.#written()) && (await erase(taken.map(({ family, start, end }) => ({ family, start, end }))))
    if (taken.some(({ family }) => isRewrittenToErase(family))) this.#restAfter(startedMs)
    if (isErased) {
      // If the engine is closing, the records stay, and the next start repeats the pass.
      return this.#source.remove(taken.map(({ key }) => key)).catch(() => {})
    }
    for (const erasure of taken) this.#enqueue(erasure)
    this.#dueIn(0)
  }

  /** A span is recorded when its batch is queued, but a pass erases only what was deleted before it started. */
  #written(): Promise<boolean> {
    return this.#source.remove([]).then(
      () => true,
      () => false,
    )
  }

  #restAfter(startedMs: number): void {
    const nowMs = this.#source.clock.monotonic()
    this.#restUntilMs = nowMs + restMs(REWRITE_PACE, nowMs - startedMs)
  }

  #enqueue(erasure: Erasure): Erasure {
    if (!isRewrittenToErase(erasure.family)) this.#waiting.add(erasure)
    else if (this.#held.push(erasure) === 1) this.#heldSinceMs = this.#source.clock.monotonic()
    return erasure
  }

  #create(span: FamilySpan): Erasure {
    return this.#enqueue({ key: Buffer.concat([ERASURE_KEYS.gte, encodeNumber(++this.#lastId)]), ...span })
  }

  /** One record covers all held spans of a family, because the keys between them are rewritten anyway. */
  #hold(span: FamilySpan): Erasure {
    const erasure = this.#held.find(({ family }) => family === span.family) ?? this.#create(span)
    if (compareBytes(span.start, erasure.start) < 0) erasure.start = span.start
    if (compareBytes(span.end, erasure.end) > 0) erasure.end = span.end
    return erasure
  }

  /** A new replica clears its keys before it installs a snapshot, which must not cost a pass. */
  #deletesNothing(family: Family, span: Span, writes: Batch['writes']): boolean {
    for (const { family: other, write } of writes) {
      if (write === span) break
      if (other === family && write.type === 'put' && within(write.key, span)) return false
    }
    return this.#source.isEmpty(family, span)
  }

  #add(family: Family, span: Span, delayMs: number): Erasure {
    const nameOf = (key: Uint8Array) => `${family} ${asBuffer(key).toString('latin1')}`
    // The keys are copied, because they may be views of large buffers.
    const [start, end] = [new Uint8Array(span.start), new Uint8Array(span.end)]
    if (isRewrittenToErase(family)) return this.#hold({ family, start, end })
    const erasure =
      this.#byEnd.get(nameOf(end)) ?? this.#byEnd.get(nameOf(start)) ?? this.#create({ family, start, end })
    this.#byEnd.delete(nameOf(erasure.end))
    this.#byEnd.set(nameOf(end), erasure)
    if (Buffer.compare(start, erasure.start) < 0) erasure.start = start
    erasure.end = end
    this.#dueIn(delayMs)
    return erasure
  }

  #dueIn(delayMs: number): void {
    this.#dueMs = Math.min(this.#dueMs, this.#source.clock.monotonic() + delayMs)
  }

  #creditMax(family: Family): number {
    return Math.min(CREDIT.bytesMax, this.#source.fileBytes(family) * CREDIT.share)
  }
}

function encode({ family, start, end }: Erasure): Uint8Array {
  const header = Buffer.alloc(HEADER_BYTES)
  header[0] = FAMILIES.indexOf(family)
  header.writeUInt32BE(start.length, 1)
  return Buffer.concat([header, start, end])
}

function decode(key: Uint8Array, value: Buffer): Erasure {
  const endAt = HEADER_BYTES + value.readUInt32BE(1)
  const [start, end] = [value.subarray(HEADER_BYTES, endAt), value.subarray(endAt)]
  return { key, family: FAMILIES[value[0]!]!, start, end }
}
