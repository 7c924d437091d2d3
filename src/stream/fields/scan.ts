/** Turns a stream's records into rows, in steps of bounded work. No promise or closure is made per message. */
import { assert } from '../../base/assert.ts'
import { asCivil, type TimeSource, toCivil, toCluster } from '../../base/time/civil-time.ts'
import type { TimeZone } from '../../base/time/time-zone.ts'
import type { StreamRecord } from '../contract.ts'
import { recordBytes } from '../span.ts'
import { Aggregator, type MemoryBudget } from './aggregator.ts'
import type { FieldReader } from './field-reader.ts'
import { type Every, intervalAt } from './intervals.ts'
import type { Field } from './names.ts'
import type { RecordMerge } from './record-merge.ts'
import type { FieldRow, FieldTotals, Gap, IntervalRow } from './rows.ts'

/** A step ends once it has handled this many bytes of records and rows, which takes about a millisecond. */
export const STEP_BYTES = 128 * 1024
/** The bytes that are charged for each field of a record or row, and for putting one topic in order. */
export const FIELD_BYTES = 64
const SORT_BYTES = 256

export interface ScanOptions {
  fields: readonly Field[]
  /** Null gives one row per message. */
  every: Every | null
  /** Maximum rows. With intervals it must be infinite. */
  limit: number
  zone: TimeZone
}

export interface ScanTotals {
  messages: number
  rows: number
  /** The most passes that one interval took. */
  passes: number
  fields: FieldTotals[]
}

/** An interval that is being computed. */
interface OpenInterval {
  time: string
  /** In cluster time. */
  endMs: number
  mark: number[]
  offsetsLeft: number
  pass: number
  isRead: boolean
}

export class FieldScan {
  /** Covers the rows that were returned. */
  readonly totals: ScanTotals
  readonly #merge: RecordMerge
  readonly #reader: FieldReader
  readonly #clock: TimeSource
  readonly #options: ScanOptions
  readonly #aggregator: Aggregator
  readonly #numbers: (number | null)[]
  #interval: OpenInterval | null = null
  #bytesLeft = 0
  #messagesRead = 0
  #fraction = 0
  /** The offsets that were left at the last {@link progress}, plus those that a later pass added since. */
  #offsetsDue: number
  /** The topics that were sorted and the rows that were taken since then. Each weighs as much as an offset. */
  #piecesDone = 0

  constructor(merge: RecordMerge, reader: FieldReader, clock: TimeSource, options: ScanOptions, fits: MemoryBudget) {
    this.#merge = merge
    this.#reader = reader
    this.#clock = clock
    this.#options = options
    this.#aggregator = new Aggregator(options.fields.length, fits)
    this.#numbers = options.fields.map(() => null)
    this.#offsetsDue = merge.offsetsLeft
    this.totals = newTotals(options.fields)
  }

  /** The kinds of gaps that the reads so far have met. */
  get gaps(): ReadonlySet<Gap> {
    return this.#merge.gaps
  }

  /** Does one step, with at most one read of records. Returns its rows, which may be none, or null after the last. */
  async step(): Promise<FieldRow[] | null> {
    const { every, limit } = this.#options
    if (this.totals.rows >= limit) return null
    if (this.#merge.isFinished && this.#interval === null) return null
    if (this.#merge.needsRead) await this.#merge.read()
    const rows: FieldRow[] = []
    this.#bytesLeft = STEP_BYTES
    if (every === null) this.#listValues(rows)
    else this.#aggregate(every, rows)
    return rows
  }

  /**
   * Returns the part of the work that is done, and the number of matching messages so far. Work is measured in offsets,
   * whether or not they match. When more passes prove necessary, the fraction rises more slowly instead of falling.
   */
  progress(): { fraction: number; messages: number } {
    const { offsetsLeft } = this.#merge
    const done = this.#offsetsDue - offsetsLeft + this.#piecesDone
    const toRepeat = this.#aggregator.passesLeft * ((this.#interval?.offsetsLeft ?? offsetsLeft) - offsetsLeft)
    const left = offsetsLeft + toRepeat + this.#aggregator.piecesLeft * (1 + this.#aggregator.passesLeft)
    if (done > 0) this.#fraction += ((1 - this.#fraction) * done) / (done + left)
    this.#piecesDone = 0
    this.#offsetsDue = offsetsLeft
    const fraction = Math.min(1, Math.max(this.#fraction, this.totals.rows / this.#options.limit))
    return { fraction, messages: this.#messagesRead }
  }

  #listValues(rows: FieldRow[]): void {
    const { totals } = this
    const { zone, limit } = this.#options
    while (this.#bytesLeft > 0 && totals.rows < limit) {
      const record = this.#merge.first
      if (record === null) break
      this.#consume(record)
      const civilMs = toCivil(this.#clock, record.timeMs)
      const values = this.#reader.readValues(record.message, totals.fields)
      for (const value of values) if (typeof value === 'string') this.#bytesLeft -= value.length
      rows.push({ time: zone.format(civilMs), topic: record.message.topic, values })
      totals.rows++
      totals.messages++
      this.#messagesRead++
    }
  }

  #aggregate(every: Every, rows: FieldRow[]): void {
    while (this.#bytesLeft > 0 && !this.#merge.needsRead) {
      const record = this.#merge.first
      const interval = this.#interval
      if (interval === null) {
        if (record === null) return
        this.#interval = this.#openInterval(record, every)
      } else if (interval.isRead) this.#finishPass(interval, rows)
      else if (record === null || record.timeMs >= interval.endMs) interval.isRead = true
      else this.#add(record, interval)
    }
  }

  #openInterval({ timeMs }: StreamRecord, every: Every): OpenInterval {
    const { zone } = this.#options
    const { startMs, endMs } = intervalAt(toCivil(this.#clock, timeMs), every, zone)
    const clusterEndMs = toCluster(this.#clock, asCivil(endMs))
    assert(clusterEndMs > timeMs, 'An interval must contain the record that opens it')
    return {
      time: zone.format(startMs),
      endMs: clusterEndMs,
      mark: this.#merge.mark(),
      offsetsLeft: this.#merge.offsetsLeft,
      pass: 1,
      isRead: false,
    }
  }

  #add(record: StreamRecord, { pass }: OpenInterval): void {
    this.#consume(record)
    if (pass === 1) this.#messagesRead++
    const slot = this.#aggregator.slotFor(record.message.topic)
    if (slot < 0) return
    this.#reader.readNumbers(record.message, this.#numbers)
    this.#aggregator.add(slot, this.#numbers)
  }

  /** Does the next piece of work after a pass has read its messages: sorting, a row, or the start of what follows. */
  #finishPass(interval: OpenInterval, rows: FieldRow[]): void {
    this.#piecesDone++
    const sorted = this.#aggregator.sortNext()
    if (sorted !== null) {
      this.#bytesLeft -= SORT_BYTES + sorted.length
      return
    }
    const row = this.#aggregator.takeRow(interval.time)
    if (row !== null) {
      countRow(this.totals, row)
      this.#bytesLeft -= row.topic.length + 2 * FIELD_BYTES * (1 + row.fields.length)
      rows.push(row)
    } else if (this.#aggregator.endPass()) {
      this.#offsetsDue += interval.offsetsLeft - this.#merge.offsetsLeft
      this.#merge.rewind(interval.mark)
      interval.isRead = false
      this.totals.passes = Math.max(this.totals.passes, ++interval.pass)
    } else this.#interval = null
  }

  #consume(record: StreamRecord): void {
    this.#bytesLeft -= recordBytes(record) + FIELD_BYTES * this.#numbers.length
    this.#merge.shift()
  }
}

export function newTotals(fields: readonly Field[]): ScanTotals {
  const counts = fields.map(({ name }) => ({ name, missing: 0, invalid: 0, truncated: 0 }))
  return { messages: 0, rows: 0, passes: 1, fields: counts }
}

export function countRow(totals: ScanTotals, { messages, fields }: IntervalRow): void {
  totals.rows++
  totals.messages += messages
  for (let index = 0; index < fields.length; index++) {
    totals.fields[index]!.missing += fields[index]!.missing
    totals.fields[index]!.invalid += fields[index]!.invalid
  }
}
