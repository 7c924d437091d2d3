/**
 * Turns a stream's records into intervals in which each value holds until the topic's next one. It first reads backwards
 * for the values at the start. Every topic stays in memory, so there is only one pass.
 */

import { BrokerError } from '../../base/errors.ts'
import { type TimeSource, toCivil } from '../../base/time/civil-time.ts'
import type { TimeZone } from '../../base/time/time-zone.ts'
import { hasWildcard } from '../../domain/topic.ts'
import type { StreamRecord } from '../contract.ts'
import { recordBytes } from '../span.ts'
import type { MemoryBudget } from './aggregator.ts'
import type { FieldReader } from './field-reader.ts'
import { HeldValue } from './held-value.ts'
import { type Every, intervalAt } from './intervals.ts'
import type { Field } from './names.ts'
import type { RecordMerge } from './record-merge.ts'
import type { FieldRow, Gap } from './rows.ts'
import { countRow, FIELD_BYTES, newTotals, type ScanTotals, STEP_BYTES } from './scan.ts'

const TOPICS_MAX = 100_000
/** Intervals without messages have rows too, so the stream's size does not bound the result. */
const INTERVALS_MAX = 1_000_000
/** A field's value at the start is searched in this many earlier messages of its topic. */
const EARLIER_MESSAGES_MAX = 10_000
/** The memory of a topic in addition to its text, and of each of its fields. */
const STATE_BYTES = 256

export interface HeldScanOptions {
  fields: readonly Field[]
  every: Every
  zone: TimeZone
  /** In civil time. No value is held beyond `toMs`, which must not be in the future. */
  fromMs: number | null
  toMs: number
  filters: readonly (string | null)[]
  /** Opens the records before `fromMs`, newest first. */
  openEarlier(filter: string | null): Promise<RecordMerge>
}

interface TopicState {
  topic: string
  values: HeldValue[]
  /** In the open interval. */
  messages: number
  /** The indexes of the fields whose value at the start is still searched. */
  searched: number[]
  earlierMessages: number
}

interface OpenInterval {
  time: string
  endMs: number
  /** The number of topics whose rows are taken. */
  taken: number
}

export class HeldScan {
  readonly totals: ScanTotals
  readonly #merge: RecordMerge
  readonly #reader: FieldReader
  readonly #clock: TimeSource
  readonly #options: HeldScanOptions
  readonly #fits: MemoryBudget
  readonly #numbers: (number | null)[]
  /** Sorted by topic. */
  readonly #states: TopicState[] = []
  /** The filters whose earlier records are still to be searched. `#earlier` reads the last one. */
  readonly #unsearched: (string | null)[]
  #earlier: RecordMerge | null = null
  #interval: OpenInterval | null = null
  /** Where the next interval begins if a value is held into it. Otherwise the scan skips to the next record. */
  #heldFromMs: number | null = null
  #firstMs: number | null = null
  #fraction = 0
  #stateBytes = 0
  #bytesLeft = 0
  #messagesRead = 0

  constructor(
    merge: RecordMerge,
    reader: FieldReader,
    clock: TimeSource,
    options: HeldScanOptions,
    fits: MemoryBudget,
  ) {
    this.#merge = merge
    this.#reader = reader
    this.#clock = clock
    this.#options = options
    this.#fits = fits
    this.#numbers = options.fields.map(() => null)
    this.#unsearched = options.fromMs === null ? [] : [...options.filters]
    this.totals = newTotals(options.fields)
  }

  get gaps(): ReadonlySet<Gap> {
    return this.#merge.gaps
  }

  /** The fraction is measured in time. The messages include the earlier ones that were searched. */
  progress(): { fraction: number; messages: number } {
    return { fraction: this.#fraction, messages: this.#messagesRead }
  }

  /** Does one step of bounded work. Returns its rows, which may be none, or null after the last. */
  async step(): Promise<FieldRow[] | null> {
    const merge = this.#merge
    const rows: FieldRow[] = []
    this.#bytesLeft = STEP_BYTES
    if (this.#unsearched.length > 0) {
      await this.#searchEarlier()
      return rows
    }
    if (merge.needsRead) await merge.read()
    while (this.#bytesLeft > 0 && !merge.needsRead) {
      const record = merge.first
      const timeMs = record === null ? null : toCivil(this.#clock, record.timeMs)
      this.#interval ??= this.#openInterval(this.#heldFromMs ?? timeMs)
      if (this.#interval === null) return rows.length > 0 ? rows : null
      if (timeMs !== null && timeMs < this.#interval.endMs) this.#add(record!, timeMs)
      else this.#takeRow(this.#interval, rows)
    }
    return rows
  }

  /** A wildcard needs all earlier records, because any of them can be the last of a topic. */
  async #searchEarlier(): Promise<void> {
    const filter = this.#unsearched.at(-1) ?? null
    const isOneTopic = filter !== null && !hasWildcard(filter)
    if (this.#earlier === null) this.#earlier = await this.#options.openEarlier(filter)
    else if (this.#earlier.needsRead) await this.#earlier.read()
    const earlier = this.#earlier
    let isFound = false
    while (!isFound && this.#bytesLeft > 0 && earlier.first !== null) {
      const record = earlier.first
      const state = this.#consume(earlier, record)
      if (state.searched.length > 0) this.#addEarlier(state, record)
      isFound = isOneTopic && state.searched.length === 0
    }
    if (!isFound && !earlier.isFinished) return
    this.#earlier = null
    this.#unsearched.pop()
  }

  #addEarlier(state: TopicState, { message }: StreamRecord): void {
    const { searched, values } = state
    const fromMs = this.#options.fromMs!
    this.#reader.readNumbers(message, this.#numbers)
    let left = 0
    for (const field of searched) {
      const value = this.#numbers[field] as number | null
      if (value === null) searched[left++] = field
      else values[field]!.begin(fromMs, value)
    }
    searched.length = ++state.earlierMessages < EARLIER_MESSAGES_MAX ? left : 0
    if (fromMs < this.#options.toMs) this.#heldFromMs = fromMs
  }

  #openInterval(timeMs: number | null): OpenInterval | null {
    if (timeMs === null) return null
    const { every, zone, toMs } = this.#options
    if (typeof every === 'number' && (toMs - timeMs) / every > INTERVALS_MAX)
      throw tooLarge(`more than ${INTERVALS_MAX} intervals: use a longer interval, or a shorter time range`)
    this.#firstMs ??= timeMs
    this.#heldFromMs = null
    this.#advance(timeMs)
    const { startMs, endMs } = intervalAt(timeMs, every, zone)
    return { time: zone.format(startMs), endMs, taken: 0 }
  }

  #add(record: StreamRecord, timeMs: number): void {
    const state = this.#consume(this.#merge, record)
    state.messages++
    this.#reader.readNumbers(record.message, this.#numbers)
    for (let field = 0; field < state.values.length; field++)
      state.values[field]!.add(timeMs, this.#numbers[field] as number | null)
    this.#advance(timeMs)
  }

  #advance(timeMs: number): void {
    const fraction = (timeMs - this.#firstMs!) / Math.max(1, this.#options.toMs - this.#firstMs!)
    this.#fraction = Math.min(1, Math.max(this.#fraction, fraction))
  }

  /** Ends the interval for the next topic. It has a row if it had a message or a value. */
  #takeRow(interval: OpenInterval, rows: FieldRow[]): void {
    const { time, endMs } = interval
    const { toMs } = this.#options
    const state = this.#states[interval.taken++]!
    if (interval.taken === this.#states.length) this.#interval = null
    const { topic, messages, values } = state
    const fields = values.map((value) => value.take(Math.min(endMs, toMs), messages))
    state.messages = 0
    if (endMs < toMs && values.some(({ isKnown }) => isKnown)) this.#heldFromMs = endMs
    this.#bytesLeft -= topic.length + 2 * FIELD_BYTES * (1 + fields.length)
    if (messages === 0 && fields.every(({ heldMs }) => heldMs === 0)) return
    const row = { time, topic, messages, fields }
    countRow(this.totals, row)
    rows.push(row)
  }

  /** Consumes a merge's first record, and returns the state of its topic. */
  #consume(merge: RecordMerge, record: StreamRecord): TopicState {
    merge.shift()
    this.#messagesRead++
    this.#bytesLeft -= recordBytes(record) + FIELD_BYTES * this.#numbers.length
    const { topic } = record.message
    const states = this.#states
    let low = 0
    for (let high = states.length; low < high;) {
      const middle = (low + high) >> 1
      if (states[middle]!.topic < topic) low = middle + 1
      else high = middle
    }
    return states[low]?.topic === topic ? states[low]! : this.#insert(low, topic)
  }

  #insert(at: number, topic: string): TopicState {
    const { fields } = this.#options
    const states = this.#states
    this.#stateBytes += 2 * topic.length + STATE_BYTES * (1 + fields.length)
    if (states.length === TOPICS_MAX || !this.#fits(this.#stateBytes))
      throw tooLarge(`more than the ${states.length} topics that fit in memory: use a narrower filter`)
    const values = fields.map(() => new HeldValue())
    const state = { topic, values, messages: 0, searched: [...fields.keys()], earlierMessages: 0 }
    // The later topics are moved.
    this.#bytesLeft -= (states.length - at) >> 2
    states.splice(at, 0, state)
    return state
  }
}

function tooLarge(what: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `The query with steps has ${what}`)
}
