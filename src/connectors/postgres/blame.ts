/**
 * Decides whether a row or its table is at fault when an INSERT of that row alone fails. The error cannot tell: the same
 * constraint, policy or trigger can refuse one row or all. So the decision rests on trials, which are rolled back. The row
 * is at fault if a value does not fit its column's type, or if the table accepts the content of another message.
 */
import type { Clock } from '../../base/time/clock.ts'
import { type Connector, type OutboundMessage, outageGraceMs, type Rejection } from '../contract.ts'
import { constraintColumns, describeNamedTable } from './catalog.ts'
import type { Destination } from './definition.ts'
import { describeServerError, isMissingPartition, isSameFailure, type ServerError } from './failures.ts'
import type { InsertPlan, PlannedColumn } from './insert-plan.ts'
import { arrayParameter, type Cell } from './parameters.ts'
import type { Session } from './session.ts'
import { SourceInput } from './sources.ts'

/** Maximum later messages that one attempt tries. Each attempt tries other ones. */
const SAMPLE_MAX = 16
/** The trials of one attempt end after this share of `timeoutMs`. */
const TRIAL_SHARE = 1 / 4
/** How long the only failing message waits for others to compare it with, if its content seems to be the cause. */
const ALONE_MS = 5_000
/** How long a few failing messages may block those of other tables. */
const BLOCKING_MS = 600_000
/** A partition that no row has needed for this time is forgotten. */
const PARTITION_MEMORY_MS = 600_000
const ACCEPTED_BYTES_MAX = 1024 * 1024
const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS
const YEAR_MS = 366 * DAY_MS

/** One pending message for one table. */
export interface Row {
  readonly outbound: OutboundMessage
  readonly destination: Destination
  /** Null once the row is committed, and undefined while it is pending. */
  outcome: null | Rejection | undefined
}

export interface FailedInsert {
  session: Session
  plan: InsertPlan
  row: Row
  cells: readonly Cell[]
  failure: ServerError
  /** Returns the pending rows of all tables, in queue order. */
  waiting(): readonly Row[]
}

/** The results of trials with other messages. */
interface Evidence {
  /** The cells of the messages that the table accepted. */
  accepted: Cell[][]
  /** The number of messages that failed in the same way as the row. */
  alike: number
}

/** What is known about one table. It outlives connections, because each failed attempt ends one. */
export class Blame {
  readonly #connector: Connector
  readonly #clock: Clock
  /** A copy of the last message that the table accepted. */
  #accepted: OutboundMessage | null = null
  /** The rows that were blamed without evidence since then. Each doubles the wait for the next. */
  #unproven = 0
  #attempts = 0
  readonly #failingSinceMs = new WeakMap<Row, number>()
  #missingPartition = { sinceMs: 0, lastMs: Number.NEGATIVE_INFINITY }

  constructor(connector: Connector, clock: Clock) {
    this.#connector = connector
    this.#clock = clock
  }

  recordAccepted(outbound: OutboundMessage): void {
    const { payload, properties } = outbound.message
    this.#unproven = 0
    if (payload.length > ACCEPTED_BYTES_MAX) return
    // The queue may reuse the buffers of an acknowledged message.
    const message = { ...outbound.message, payload: Buffer.from(payload), properties: Buffer.from(properties) }
    this.#accepted = { ...outbound, message }
  }

  /** Returns whether the row is at fault. If not, it must wait, and be judged again after its next failure. */
  async isRowAtFault(insert: FailedInsert): Promise<boolean> {
    const { row, failure } = insert
    const nowMs = this.#clock.monotonic()
    if (!this.#failingSinceMs.has(row)) this.#failingSinceMs.set(row, nowMs)
    const needsPartition = isMissingPartition(failure)
    if (needsPartition && (await this.#hasOrdinaryKey(insert))) return false
    const evidence: Evidence = { accepted: [], alike: 0 }
    // A past row says nothing about a partition that is needed from now on.
    if (!needsPartition && this.#accepted !== null) await this.#try(insert, this.#accepted, true, evidence)
    if (evidence.accepted.length > 0) return true
    const waiting = insert.waiting().filter((each) => each !== row)
    const later = waiting.filter(({ destination }) => destination === row.destination)
    const deadlineMs = nowMs + this.#connector.definition.timeoutMs * TRIAL_SHARE
    for (const { outbound } of sample(later, this.#attempts++)) {
      await this.#try(insert, outbound, needsPartition, evidence)
      const isClear = needsPartition ? evidence.accepted.length > evidence.alike + 3 : evidence.accepted.length > 0
      if (isClear || this.#clock.monotonic() >= deadlineMs) break
    }
    if (needsPartition ? this.#isStray(insert, evidence) : evidence.accepted.length > 0) return true
    if (needsPartition ? hasPlausibleTimeKey(insert) : lacksSource(insert)) return false

    // Nothing shows that the table works. A bad row must still not block the queue permanently.
    const waitedMs = (nowMs - this.#failingSinceMs.get(row)!) / 2 ** this.#unproven
    const isBlocking = waitedMs >= BLOCKING_MS && waiting.length > later.length && evidence.alike < SAMPLE_MAX / 2
    const isAlone = waitedMs >= ALONE_MS && evidence.alike === 0 && !needsPartition
    if (!isBlocking && !(isAlone && (await concernsContent(insert)))) return false
    this.#unproven++
    return true
  }

  /** Whether the key of the missing partition has nothing from the message but a time that agrees with the broker's. */
  async #hasOrdinaryKey(insert: FailedInsert): Promise<boolean> {
    const { session, plan, failure } = insert
    // The partitioned table may be behind a view or a trigger, and then its key is unknown.
    if (failure.where !== undefined || !plan.table.columns.some(({ isPartitionKey }) => isPartitionKey)) return false
    // From PostgreSQL 13 on, the error names the level that lacks the partition. The keys above it have matched.
    const level = (await describeNamedTable(session, failure.schema ?? '', failure.table ?? '')) ?? plan.table
    const keys = level.columns.filter(({ isPartitionKey }) => isPartitionKey).map(({ name }) => name)
    return plan.columns.every(
      ({ name, isContent }, index) => !keys.includes(name) || !isContent || this.#isTimely(insert, index),
    )
  }

  /** Whether a cell of the row has about the time at which the broker accepted the message. */
  #isTimely({ plan, row, cells }: FailedInsert, index: number): boolean {
    const column = plan.columns[index]!
    return (
      Math.abs(timeOf(column, cells[index]) - row.outbound.timeMs) <= (column.timeType === 'date' ? DAY_MS : HOUR_MS)
    )
  }

  /**
   * Whether a row without a partition is the exception. An operator first gets time to add the partition, unless the
   * device's clock is more than a year off.
   */
  #isStray(insert: FailedInsert, { accepted, alike }: Evidence): boolean {
    const { plan, cells } = insert
    const nowMs = this.#clock.monotonic()
    const isFarOff = plan.columns.some(
      (column, index) =>
        column.isPartitionKey &&
        Math.abs(timeOf(column, cells[index]) - timeOf(column, accepted[0]?.[index])) > YEAR_MS,
    )
    // The wrong clock may be that of the accepted message.
    if (isFarOff && !hasPlausibleTimeKey(insert)) return true
    const { sinceMs, lastMs } = this.#missingPartition
    this.#missingPartition = { sinceMs: nowMs - lastMs > PARTITION_MEMORY_MS ? nowMs : sinceMs, lastMs: nowMs }
    const graceMs = outageGraceMs(this.#connector.definition)
    return accepted.length > alike && nowMs - this.#missingPartition.sinceMs >= graceMs
  }

  /** @param isInPlace gives the other message the row's id and its plausible times, so that only the rest differs */
  async #try(insert: FailedInsert, other: OutboundMessage, isInPlace: boolean, evidence: Evidence): Promise<void> {
    const { session, plan, failure } = insert
    let cells: Cell[]
    try {
      cells = plan.cellsOf(new SourceInput(this.#connector.tenant, other))
    } catch {
      // The message becomes a dead letter when its turn comes.
      return
    }
    for (const [index, { isContent }] of isInPlace ? plan.columns.entries() : [])
      if (!isContent || this.#isTimely(insert, index)) cells[index] = insert.cells[index] as Cell
    const result = await session.trial(plan.statement, plan.parametersOf([cells]))
    if (result === null) evidence.accepted.push(cells)
    else if (isSameFailure(result, failure)) evidence.alike++
  }
}

/**
 * Returns the column whose type cannot hold the row's value, if any. Throws if the INSERT also fails without rows, or if
 * the value is one that the broker has made.
 */
export async function findMisfit(insert: FailedInsert): Promise<PlannedColumn | undefined> {
  const { session, plan, cells, failure } = insert
  if (failure.code === '23502' && failure.where === undefined)
    return plan.columns.find(({ name }, index) => name === failure.column && cells[index] === null)
  if (failure.code.startsWith('23')) return undefined
  const ofTable = await session.trial(plan.statement, plan.parametersOf([]))
  if (ofTable !== null && !plan.isOutdatedBy(ofTable))
    throw ofTable.where === undefined ? new Error(`${ofTable.message} (SQLSTATE ${ofTable.code})`) : ofTable
  for (const [index, column] of plan.columns.entries()) {
    const { name, group, sizedType, source, isContent } = column
    const cell = cells[index] as Cell
    if (cell === null || group === 'bytes') continue
    // A cast would truncate a text that is too long.
    const lengthMax = failure.code === '22001' ? /^character(?: varying)?\((\d+)\)$/.exec(sizedType)?.[1] : undefined
    if (lengthMax === undefined || !new RegExp(`^.{${lengthMax}} *[^ ]`, 'su').test(String(cell))) {
      if (group === 'text' && failure.code !== '22P05') continue
      const cast = `SELECT ($1::text[])[1]::${sizedType} IS NULL`
      if ((await session.trial(cast, [arrayParameter([cell], group)])) === null) continue
    }
    if (isContent) return column
    throw new Error(`column "${name}" cannot hold the source ${source}: ${describeServerError(failure)}`)
  }
  return undefined
}

/** Whether the row's partition key has a device's time that is within a year of the broker's. */
function hasPlausibleTimeKey({ plan, row, cells }: FailedInsert): boolean {
  return plan.columns.some(
    (column, index) =>
      column.isPartitionKey &&
      column.isContent &&
      Math.abs(timeOf(column, cells[index]) - row.outbound.timeMs) <= YEAR_MS,
  )
}

/** Whether the INSERT failed on a NOT NULL column that has no source, and that no trigger has filled in. */
function lacksSource({ plan, failure: { code, column, where } }: FailedInsert): boolean {
  if (code !== '23502' || where !== undefined || plan.columns.some(({ name }) => name === column)) return false
  return plan.table.columns.some(({ name, isComputed }) => name === column && !isComputed)
}

/** Whether the error names a column with the message's content, or disappears without that content. */
async function concernsContent({ session, plan, cells, failure }: FailedInsert): Promise<boolean> {
  const { schema = '', table, constraint, dataType } = failure
  const isDomainOfContent = ({ typeName, isContent }: PlannedColumn, index: number): boolean =>
    isContent && typeName === dataType && (cells[index] === null) === (failure.code === '23502')
  if (plan.columns.some(isDomainOfContent)) return true
  const names = table && constraint ? await constraintColumns(session, schema, table, constraint) : []
  if (plan.columns.some(({ name, isContent }) => isContent && names.includes(name))) return true
  const blank = plan.columns.map(({ isContent, isNotNull }, index) => (isContent && !isNotNull ? null : cells[index]!))
  return (await session.trial(plan.statement, plan.parametersOf([blank]))) === null
}

/** Returns the newest row, because bad messages often come in a series, and others that are evenly spread. */
function sample(rows: readonly Row[], attempt: number): Row[] {
  const older = rows.slice(0, -1)
  const step = Math.ceil(older.length / (SAMPLE_MAX - 1))
  return [...rows.slice(-1), ...older.filter((_, index) => index % step === attempt % step)]
}

/** Returns NaN unless the cell has a date. */
function timeOf({ timeType }: PlannedColumn, cell: Cell | undefined): number {
  return timeType !== null && typeof cell === 'string' ? Date.parse(cell) : Number.NaN
}
