/** Validates queries of fields, and divides the node's slots and memory between them. */

import { getHeapStatistics } from 'node:v8'
import type { Static } from '@sinclair/typebox'
import type { QueryOf } from '../../api/define-route.ts'
import type { ApiRequest } from '../../api/routes.ts'
import { BrokerError, invalidArgument } from '../../base/errors.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import { civilNow } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import { isValidTopicName, topicMatches } from '../../domain/topic.ts'
import { decodeForwarded } from '../../mqtt/codec/index.ts'
import { FairPool, type Share } from '../../rpc/access/fair-pool.ts'
import type { Stream } from '../../stream/contract.ts'
import { FieldReader } from '../../stream/fields/field-reader.ts'
import { HeldScan } from '../../stream/fields/held-scan.ts'
import { parseEvery } from '../../stream/fields/intervals.ts'
import { type Field, parseFields } from '../../stream/fields/names.ts'
import { RecordMerge, type RecordSelection, type RecordSource } from '../../stream/fields/record-merge.ts'
import type { FieldRow } from '../../stream/fields/rows.ts'
import { FieldScan } from '../../stream/fields/scan.ts'
import { quote } from '../messages/dto.ts'
import { type FIELD_EVENTS, type FIELD_SELECTION, TOPICS_MAX } from './schemas.ts'
import { parseSelection } from './selection.ts'

const QUERIES_MAX = 32
const MIB = 1024 * 1024
/** The memory of the records that a query has read ahead. */
const READ_BYTES = 2 * MIB
/** Every query has this much memory for the topics of an interval. It borrows more in units of the same size. */
const OWN_BYTES = 8 * MIB
/** The memory that all queries together can borrow, unless a quarter of the heap limit is less. One can borrow half. */
const SHARED_BYTES_MAX = 512 * MIB

export type FieldSelection = QueryOf<typeof FIELD_SELECTION>

/** A running query. It holds its slot and its memory until it is closed. */
export interface FieldQuery {
  start: Static<typeof FIELD_EVENTS.start>
  fields: readonly Field[]
  scan: Pick<FieldScan, 'progress' | 'totals' | 'gaps'>
  /** Waits for the query's turn, and does one step. Returns its rows, which may be none, or null after the last. */
  next(): Promise<FieldRow[] | null>
  close(): void
}

export class FieldQueries {
  readonly #store: RecordSource
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  readonly #slots = new FairPool({
    capacity: QUERIES_MAX,
    reserve: QUERIES_MAX / 8,
    refusal: `This node's ${QUERIES_MAX} slots for queries of fields are in use or reserved: retry later`,
  })
  readonly #memory: FairPool
  readonly #loansMax: number

  constructor(store: RecordSource, clock: Clock, scheduler: Scheduler) {
    this.#scheduler = scheduler
    this.#store = store
    this.#clock = clock
    const capacity = Math.floor(Math.min(SHARED_BYTES_MAX, getHeapStatistics().heap_size_limit / 4) / OWN_BYTES)
    this.#memory = new FairPool({ capacity, reserve: 0, refusal: 'The memory for queries of fields is in use' })
    this.#loansMax = Math.floor(capacity / 2)
  }

  async open(
    stream: Stream,
    selection: FieldSelection,
    { holder, charge, checkpoint }: Pick<ApiRequest, 'holder' | 'checkpoint'> & Partial<Pick<ApiRequest, 'charge'>>,
  ): Promise<FieldQuery> {
    const clock = this.#clock
    const { fields, every, steps, converts, limit, reverse } = parseShape(selection)
    const { records, zone, from, to } = await parseSelection(selection, clock)
    const filters = narrow(records.filter, selection.topic)

    charge?.add(READ_BYTES)
    let chargedBytes = 0
    let failure: BrokerError | null = null
    const slot = this.#slots.take(holder, 1, (error) => {
      failure = error
    })
    const loans: Share[] = []
    const fits = (bytes: number) => {
      while (bytes > (1 + loans.length) * OWN_BYTES) {
        const loan = failure === null && loans.length < this.#loansMax ? this.#memory.tryTake(holder) : null
        if (loan === null) return false
        loans.push(loan)
      }
      if (bytes <= chargedBytes) return true
      if (charge?.tryAdd(bytes - chargedBytes) === false) return false
      chargedBytes = bytes
      return true
    }
    const close = () => {
      failure ??= new BrokerError('CANCELLED', 'Query cancelled: its response was closed')
      for (const share of [slot, ...loans]) share.release()
    }
    try {
      const openMerge = (part: Partial<RecordSelection>) =>
        RecordMerge.open(this.#store, stream, { ...records, filters, reverse, ...part }, clock.now())
      const openEarlier = (filter: string | null) =>
        openMerge({ filters: [filter], fromMs: null, toMs: records.fromMs, reverse: true })
      const merge = await openMerge({})
      const nowMs = civilNow(clock)
      const reader = new FieldReader(fields, stream.tenant, decodeForwarded, converts)
      const held = { fields, zone, filters, openEarlier, fromMs: from, toMs: Math.min(to ?? nowMs, nowMs) }
      const scan =
        steps && every !== null
          ? new HeldScan(merge, reader, clock, { ...held, every }, fits)
          : new FieldScan(merge, reader, clock, { fields, every, limit, zone }, fits)
      // A long duration back from now can lie before any date that can be formatted.
      const start = {
        from: from === null ? null : zone.format(Math.max(0, from)),
        to: zone.format(Math.max(0, to ?? nowMs)),
        fields: fields.map(({ name }) => name),
        ...(every === null || typeof every === 'number'
          ? { everyMs: every }
          : { everyMs: null, everyMonths: every.months }),
        timeZone: zone.name,
      }
      const rest = this.#scheduler.pace()
      const next = async () => {
        await checkpoint()
        if (failure !== null) throw failure
        const beganMs = clock.monotonic()
        const rows = await scan.step()
        await rest(clock.monotonic() - beganMs)
        return rows
      }
      return { start, fields, scan, next, close }
    } catch (error) {
      close()
      throw error
    }
  }
}

function parseShape({ fields, every, steps = false, convert = steps, order, limit }: FieldSelection) {
  if (fields === undefined && every === undefined)
    throw invalidArgument('Give "fields", such as temp,hum, or an interval in "every", such as 1h')
  if (every !== undefined && (limit !== undefined || order === 'newest'))
    throw invalidArgument('"limit" and "order" do not apply to intervals: select them with "from" and "to"')
  if (every === undefined && (steps || convert))
    throw invalidArgument('"steps" and "convert" apply to statistics: give an interval in "every", such as 1h')
  return {
    steps,
    converts: convert,
    fields: parseFields(fields ?? 'payload'),
    every: every === undefined ? null : parseEvery(every),
    limit: limit ?? Number.POSITIVE_INFINITY,
    reverse: order === 'newest',
  }
}

/** Returns the filter, or those of the given topics that match it. */
function narrow(filter: string | null, given: FieldSelection['topic']): (string | null)[] {
  if (given === undefined) return [filter]
  const topics = [...new Set([given].flat())]
  if (topics.length > TOPICS_MAX) throw invalidArgument(`Too many topics: give at most ${TOPICS_MAX}, or use a filter`)
  const wrong = topics.find((topic) => !isValidTopicName(topic))
  if (wrong !== undefined)
    throw invalidArgument(`Invalid topic ${quote(wrong)}: give a topic name, and wildcards in "filter"`)
  return topics.filter((topic) => filter === null || topicMatches(filter, topic))
}
