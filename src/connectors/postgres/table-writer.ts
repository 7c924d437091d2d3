import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { OpenContext } from '../contract.ts'
import { Blame, type FailedInsert, findMisfit, type Row } from './blame.ts'
import { describeNamedTable, describeTable, mayCreateIn, type Table, type UniqueIndex } from './catalog.ts'
import type { Destination, PostgresDefinition } from './definition.ts'
import {
  asServerError,
  describeServerError,
  isJsonLimit,
  isSameFailure,
  mayQuoteValues,
  type ServerError,
} from './failures.ts'
import { quoteTable, splitTable } from './identifiers.ts'
import { createStatement, InsertPlan } from './insert-plan.ts'
import { type Cell, cellBytes } from './parameters.ts'
import type { Session } from './session.ts'
import { SourceInput } from './sources.ts'

/** A table that is in use is described again after this time, so that the writer notices a dropped key. */
const PLAN_AGE_MS_MAX = 60_000
const WARNING_INTERVAL_MS = 600_000
/** Keeps a statement far below PostgreSQL's limit of 1 GiB, even if many columns hold the payload. */
const ROW_BYTES_MAX = 128 * 1024 * 1024
const UNIQUE_VIOLATION = '23505'
const EXCLUSION_VIOLATION = '23P01'
const QUERY_CANCELED = '57014'

const blames = new WeakMap<Destination, Blame>()

/** The rows of one INSERT, and their cells by row. */
interface Chunk {
  rows: Row[]
  cells: Cell[][]
}

type Context = Pick<OpenContext<PostgresDefinition>, 'connector' | 'clock' | 'warn'>

/**
 * Writes rows to one table, in order. One bad row fails a whole INSERT, so the number of rows is halved after such a
 * failure and doubled after a success. A row that fails alone is rejected if it is at fault, and otherwise waits.
 *
 * The first attempt has no ON CONFLICT clause. With a conflict target, that clause needs the SELECT privilege. Without
 * one, it would silently drop a message that violates any other unique key.
 */
export class TableWriter {
  readonly #session: Session
  readonly #destination: Destination
  readonly #context: Context
  readonly #blame: Blame
  #plan: InsertPlan | null = null
  #plannedAtMs = 0
  #warnedAtMs = Number.NEGATIVE_INFINITY
  #rowsMax: number
  /** Whether the plan was made during the current `write`. */
  #isPlanFresh = false
  /** The unique indexes that were read during the current `write`, by schema and table. */
  readonly #indexes = new Map<string, UniqueIndex[]>()

  constructor(session: Session, destination: Destination, context: Context) {
    this.#session = session
    this.#destination = destination
    this.#context = context
    this.#blame = blames.get(destination) ?? new Blame(context.connector, context.clock)
    blames.set(destination, this.#blame)
    this.#rowsMax = context.connector.definition.batch.messagesMax
  }

  /** Creates the table if necessary, and throws if it cannot be written. */
  async prepare(): Promise<void> {
    await naming(this.#destination, this.#replan())
  }

  /**
   * Sets the outcomes of the rows. It runs at least one INSERT, and leaves the remaining rows pending after `deadlineMs`.
   * Throws on a failure that no row has caused.
   * @param waiting returns the pending rows of all tables, also those behind this batch
   */
  async write(rows: readonly Row[], deadlineMs: number, waiting: FailedInsert['waiting']): Promise<void> {
    const { clock } = this.#context
    this.#isPlanFresh = false
    this.#indexes.clear()
    if (this.#plan === null || clock.monotonic() - this.#plannedAtMs > PLAN_AGE_MS_MAX) await this.prepare()
    let next = 0
    do {
      let chunk = this.#encode(rows, next)
      while (chunk === null) {
        await this.prepare()
        chunk = this.#encode(rows, next)
      }
      if (chunk.rows.length > 0) await naming(this.#destination, this.#writeChunk(chunk, waiting))
      while (next < rows.length && rows[next]!.outcome !== undefined) next++
    } while (next < rows.length && clock.monotonic() < deadlineMs)
  }

  async #replan(): Promise<void> {
    const { clock, warn } = this.#context
    const name = quoteTable(this.#destination.table)!
    const table = (await describeTable(this.#session, name)) ?? (await createTable(this.#session, this.#destination))
    this.#isPlanFresh = true
    this.#plan = new InsertPlan(this.#destination, table)
    this.#plannedAtMs = clock.monotonic()
    const problem = this.#plan.missingKeyProblem()
    if (problem === null || this.#plannedAtMs - this.#warnedAtMs < WARNING_INTERVAL_MS) return
    this.#warnedAtMs = this.#plannedAtMs
    warn('Connector table has no unique key: duplicates are possible', `Table ${name} ${problem}`)
  }

  /** Encodes the next pending rows, and rejects those that cannot be encoded. Returns null if that needs a fresh plan. */
  #encode(rows: readonly Row[], from: number): Chunk | null {
    const { tenant, definition } = this.#context.connector
    const chunk: Chunk = { rows: [], cells: [] }
    let bytes = 0
    for (let index = from; index < rows.length && chunk.rows.length < this.#rowsMax; index++) {
      const row = rows[index]!
      if (row.outcome !== undefined) continue
      try {
        const cells = this.#plan!.cellsOf(new SourceInput(tenant, row.outbound))
        let rowBytes = 0
        for (const cell of cells) rowBytes += cellBytes(cell)
        if (rowBytes > ROW_BYTES_MAX) throw new Error(`the row is larger than ${ROW_BYTES_MAX} bytes`)
        bytes += rowBytes
        if (bytes > definition.batch.bytesMax && chunk.rows.length > 0) break
        chunk.rows.push(row)
        chunk.cells.push(cells)
      } catch (error) {
        if (!this.#isPlanFresh) return null
        row.outcome = { rejected: describeFailure(this.#destination, error) }
      }
    }
    return chunk
  }

  /** Commits the rows, rejects the only one, or leaves them pending for a smaller or corrected INSERT. */
  async #writeChunk({ rows, cells }: Chunk, waiting: FailedInsert['waiting']): Promise<void> {
    const plan = this.#plan!
    let failure = await this.#insert(plan, cells)
    if (failure !== null && (!this.#isPlanFresh || plan.isOutdatedBy(failure))) {
      // Do not blame a row before checking that the table is still as it was described.
      await this.#replan()
      if (this.#plan!.statement !== plan.statement) return
    }
    if (failure !== null && (await this.#isResend(plan, failure))) {
      if (rows.length === 1) failure = null
      else if (await this.#maySkipConflicts(plan, failure))
        failure = await this.#insert(plan, cells, ' ON CONFLICT DO NOTHING')
    }
    let lastCells = cells[0]!
    if (failure !== null && rows.length === 1 && isJsonLimit(failure)) {
      lastCells = lastCells.map((cell, index) => (plan.columns[index]!.source === 'payloadJson' ? null : cell))
      failure = await this.#insert(plan, [lastCells])
      if (failure !== null && (await this.#isResend(plan, failure))) failure = null
    }
    if (failure === null) {
      for (const row of rows) row.outcome = null
      this.#blame.recordAccepted(rows.at(-1)!.outbound)
      this.#rowsMax = Math.min(2 * this.#rowsMax, this.#context.connector.definition.batch.messagesMax)
      return
    }
    this.#rowsMax = Math.ceil(rows.length / 2)
    if (rows.length === 1)
      await this.#settle({ session: this.#session, plan, row: rows[0]!, cells: lastCells, failure, waiting })
  }

  /** Rejects a row that has failed alone, or throws if the table is at fault. The row stays pending if the table changes. */
  async #settle(insert: FailedInsert): Promise<void> {
    const { plan, row, cells, failure } = insert
    const misfit = await findMisfit(insert)
    if (misfit === undefined && !(await this.#isDuplicate(plan, failure))) {
      if (!(await this.#blame.isRowAtFault(insert))) throw failure
      // The table may have been repaired between the failure and the trials.
      const again = await this.#insert(plan, [cells])
      if (again === null) row.outcome = null
      if (again === null || !isSameFailure(again, failure)) return
    }
    const column =
      misfit === undefined ? '' : `the value for column "${misfit.name}" (${misfit.sizedType}) does not fit: `
    const rejected = describeFailure(this.#destination, column + describeServerError(failure))
    // A column of the wrong type refuses every row. The other verdicts concern only this one.
    row.outcome = {
      rejected,
      ...(mayQuoteValues(failure) && { detail: failure.message }),
      ...(misfit && { isRefusal: true }),
    }
  }

  #insert(plan: InsertPlan, cells: readonly (readonly Cell[])[], clause = ''): Promise<ServerError | null> {
    return this.#session.attempt(plan.statement + clause, plan.parametersOf(cells))
  }

  /** Whether a stored row has the same values from its message. Throws if it has only the same defaults, as after a sequence was reset. */
  async #isDuplicate({ columns, table }: InsertPlan, failure: ServerError): Promise<boolean> {
    if (![UNIQUE_VIOLATION, EXCLUSION_VIOLATION].includes(failure.code) || failure.where !== undefined) return false
    const keys = (await this.#indexesOf(failure)).find(({ name }) => name === failure.constraint)?.columns ?? [null]
    if (columns.some(({ name }) => keys.includes(name))) return true
    const hasDefault = (key: string | null): boolean =>
      table.columns.some(({ name, hasDefault, isComputed }) => name === key && hasDefault && !isComputed)
    if (!table.hasBeforeTrigger && keys.every(hasDefault)) throw failure
    return false
  }

  /** Whether the INSERT failed because one of its messages is already stored. */
  async #isResend(plan: InsertPlan, failure: ServerError): Promise<boolean> {
    // An error with a context comes from a statement in a trigger, and so concerns another row.
    if (failure.code !== UNIQUE_VIOLATION || failure.where !== undefined) return false
    const index = (await this.#indexesOf(failure)).find(({ name }) => name === failure.constraint)
    return index !== undefined && plan.identifiesMessage(index)
  }

  /** Whether every conflict that ON CONFLICT DO NOTHING could skip is that of a resent message. */
  async #maySkipConflicts(plan: InsertPlan, failure: ServerError): Promise<boolean> {
    const indexes = await this.#indexesOf(failure)
    return !plan.table.hasRules && indexes.every((index) => index.isArbiter && plan.identifiesMessage(index))
  }

  /** Returns the unique indexes of the table that an error names, which may be a partition or the table behind a view. */
  async #indexesOf({ schema = '', table = '' }: ServerError): Promise<UniqueIndex[]> {
    const key = `${schema}\0${table}`
    if (!this.#indexes.has(key))
      this.#indexes.set(key, (await describeNamedTable(this.#session, schema, table))?.uniqueIndexes ?? [])
    return this.#indexes.get(key)!
  }
}

/** Checks, without side effects, that a table can be written or created. */
export async function checkTable(session: Session, destination: Destination): Promise<void> {
  const check = async (): Promise<void> => {
    const table = await describeTable(session, quoteTable(destination.table)!)
    if (table !== null) return void new InsertPlan(destination, table)
    requireStandardColumns(destination)
    if (!(await mayCreateIn(session, splitTable(destination.table).at(-2) ?? null)))
      throw new Error('it does not exist, and the user lacks the CREATE privilege on its schema')
  }
  await naming(destination, check())
}

async function createTable(session: Session, destination: Destination): Promise<Table> {
  requireStandardColumns(destination)
  // Despite IF NOT EXISTS, this fails if another partition of the connector creates the table at the same time.
  const failure = await session.run(createStatement(destination)).catch((error: unknown) => error)
  const table = await describeTable(session, quoteTable(destination.table)!)
  if (table !== null) return table
  throw new Error(`it does not exist, and cannot be created: ${errorMessage(failure)}`)
}

function requireStandardColumns({ columns }: Destination): void {
  if (columns !== null) throw new Error('it does not exist, and is not created because the option columns is set')
}

/** Adds the table's name to the error of an operation. A statement timeout becomes TIMEOUT, which shrinks the next batch. */
async function naming(destination: Destination, operation: Promise<void>): Promise<void> {
  try {
    await operation
  } catch (error) {
    const code = asServerError(error)?.code === QUERY_CANCELED ? 'TIMEOUT' : 'UNAVAILABLE'
    throw new BrokerError(code, describeFailure(destination, error))
  }
}

/** The result has no value of any row, because it is logged and shown to the role `read`. */
function describeFailure({ table }: Destination, error: unknown): string {
  const failure = asServerError(error)
  return `Cannot write to table ${quoteTable(table)}: ${failure ? describeServerError(failure) : errorMessage(error)}`
}
