/** Matches a destination's columns with an existing table, and builds its INSERT. No I/O. */
import { errorMessage } from '../../base/errors.ts'
import type { Column, Table, UniqueIndex } from './catalog.ts'
import type { Destination } from './definition.ts'
import type { ServerError } from './failures.ts'
import { quoteIdentifier, quoteTable } from './identifiers.ts'
import { arrayParameter, type Cell, type CellType, cellOf } from './parameters.ts'
import { isPayloadField, parseSource, type Source, type SourceInput } from './sources.ts'
import { namedZone, type Zone } from './time-zones.ts'

type StandardColumn = readonly [name: string, source: string, type: string]

const KEY_COLUMNS: readonly StandardColumn[] = [
  ['id', 'id', 'text NOT NULL'],
  ['time', 'time', 'timestamptz NOT NULL'],
  ['tenant', 'tenant', 'text NOT NULL'],
]
const STANDARD_COLUMNS: Record<Destination['kind'], readonly StandardColumn[]> = {
  message: [
    ...KEY_COLUMNS,
    ['topic', 'topic', 'text NOT NULL'],
    ['client_id', 'clientId', 'text NOT NULL'],
    ['qos', 'qos', 'smallint NOT NULL'],
    ['retain', 'retain', 'boolean NOT NULL'],
    ['payload', 'payload', 'bytea NOT NULL'],
    ['payload_json', 'payloadJson', 'jsonb'],
  ],
  event: [
    ...KEY_COLUMNS,
    ['type', 'type', 'text NOT NULL'],
    ['client_id', 'clientId', 'text NOT NULL'],
    ['reason_code', 'reasonCode', 'integer NOT NULL'],
    ['detail', 'detail', 'jsonb'],
  ],
}

/** The sources that are never null. A unique key does not reject a second row that has a null in it. */
const ALWAYS_PRESENT = ['id', 'time', 'tenant', 'clientId', 'topic', 'qos', 'retain', 'type']

/** The sources whose values no client chooses. */
const BROKER_SOURCES = ['id', 'time', 'tenant']
/** The INSERT fails with this text if a column no longer has the type that its values were converted for. */
const OUTDATED = 'flockmq: a column type has changed'

export interface PlannedColumn extends Column, CellType {
  source: string
  /** Whether the value depends on what a client has sent. */
  isContent: boolean
  read: Source
}

/** The key starts with the time, so that it also serves queries for a period, and suits a TimescaleDB hypertable. */
export function createStatement({ kind, table }: Destination): string {
  const columns = STANDARD_COLUMNS[kind].map(([name, , type]) => `${quoteIdentifier(name)} ${type}`)
  return `CREATE TABLE IF NOT EXISTS ${quoteTable(table)} (${columns.join(', ')}, PRIMARY KEY ("time", "id"))`
}

export class InsertPlan {
  readonly table: Table
  readonly columns: readonly PlannedColumn[]
  /** Takes one array per column, so that the number of parameters does not depend on the number of rows. */
  readonly statement: string
  /** True if a payload that is not JSON would leave nothing of itself in the row. */
  readonly #needsJson: boolean

  /** Throws if the table would refuse every row. The error says what to change. */
  constructor(destination: Destination, table: Table) {
    const columns = planColumns(destination, table, namedZone(table.timeZone))
    const sources = columns.map(({ source }) => source)
    const names = columns.map(({ name }) => quoteIdentifier(name))
    const casts = columns.map(({ type }, index) => `c${index}::${type}`)
    const arrays = columns.map(({ group }, index) => `$${index + 1}::${group === 'bytes' ? 'bytea' : 'text'}[]`)
    const rows = `unnest(${arrays.join(', ')}) AS batch (${columns.map((_, index) => `c${index}`).join(', ')})`
    // After an ALTER TABLE, PostgreSQL would silently convert the old type to the new one. It resolves the row type
    // after locking the table, so this check cannot miss a change, and it costs no round trip.
    const types = columns.map(({ name }) => `pg_typeof((NULL::${table.rowType}).${quoteIdentifier(name)})::oid`)
    const isCurrent = `ARRAY[${types.join(', ')}] = '{${columns.map(({ typeId }) => typeId).join()}}'`
    const guard = `(CASE WHEN ${isCurrent} THEN 'true' ELSE '${OUTDATED}' END)::boolean`
    this.table = table
    this.columns = columns
    this.statement = `INSERT INTO ${quoteTable(destination.table)} (${names.join(', ')}) SELECT ${casts.join(', ')} FROM ${rows} WHERE ${guard}`
    this.#needsJson = sources.some(isPayloadField) && !sources.includes('payload')
  }

  parametersOf(rows: readonly (readonly Cell[])[]): Buffer[] {
    return this.columns.map(({ group }, index) =>
      arrayParameter(
        rows.map((row) => row[index] as Cell),
        group,
      ),
    )
  }

  /** Whether the INSERT failed because a column's type has changed. A payload can fake this, so compare with a new plan. */
  isOutdatedBy({ routine, message }: ServerError): boolean {
    return routine === 'boolin' && message.includes(OUTDATED)
  }

  /** Whether a conflict in this index proves that the same message is already stored. */
  identifiesMessage({ columns }: UniqueIndex): boolean {
    return this.columns.some(({ name, source }) => source === 'id' && columns.includes(name))
  }

  /** Says why a resent message can become a second row, or returns null if the table prevents that. */
  missingKeyProblem(): string | null {
    const isStable = (key: string | null): boolean =>
      this.columns.some(({ name, source, isNotNull }) => name === key && (isNotNull || ALWAYS_PRESENT.includes(source)))
    const isKey = (index: UniqueIndex): boolean =>
      index.coversAllRows && this.identifiesMessage(index) && index.columns.every(isStable)
    if (this.table.uniqueIndexes.some(isKey)) return null
    const [id, time] = ['id', 'time'].map((wanted) => this.columns.find(({ source }) => source === wanted)?.name)
    const key = [time, id].flatMap((name) => (name === undefined ? [] : quoteIdentifier(name))).join(', ')
    const advice = id === undefined ? 'write the source id to a column that has one' : `add UNIQUE (${key})`
    return `has no unique key on the message's id and time, so a retry can write a message twice; ${advice}`
  }

  /** Returns a row's cells. Throws if the table can never hold the message. */
  cellsOf(input: SourceInput): Cell[] {
    if (this.#needsJson && input.json === null) throw new Error('the payload is not JSON')
    return this.columns.map((column) => {
      try {
        return cellOf(column.read(input), column)
      } catch (error) {
        throw new Error(`the value for column "${column.name}" ${errorMessage(error)}`)
      }
    })
  }
}

function planColumns({ kind, columns: given }: Destination, table: Table, zone: Zone | null): PlannedColumn[] {
  const find = (name: string): Column | undefined => table.columns.find((column) => column.name === name)
  const mapping =
    given === null ? STANDARD_COLUMNS[kind].filter(([name]) => !find(name)?.isGenerated) : Object.entries(given)
  const missing = mapping.filter(([name]) => find(name) === undefined).map(([name]) => `"${name}"`)
  if (missing.length > 0) {
    const advice = given === null ? 'map the existing ones with the option columns' : 'correct the option columns'
    throw new Error(`it has no column ${missing.join(', ')}; add what is missing, or ${advice}`)
  }
  const planned = mapping.map(([name, source]) => ({
    ...find(name)!,
    source,
    zone,
    isContent: !BROKER_SOURCES.includes(source),
    read: parseSource(kind, source)!,
  }))
  for (const column of planned) {
    const { name, source, type, isGenerated, mayInsert } = column
    if (isGenerated) throw new Error(`column "${name}" is generated; remove it from the option columns`)
    if (!mayInsert) throw new Error(`permission denied for column "${name}"; grant INSERT on the table to the user`)
    if (!canHold(column))
      throw new Error(`column "${name}" has the type ${type}, which cannot hold the source ${source}`)
  }
  const unfilled = table.columns.find(
    ({ name, isNotNull, hasDefault }) => isNotNull && !hasDefault && !planned.some((column) => column.name === name),
  )
  if (unfilled !== undefined && !table.hasRules && !table.hasBeforeTrigger)
    throw new Error(`column "${unfilled.name}" is NOT NULL and has no default; add it to the option columns`)
  if (table.lacksPolicy) throw new Error('no row-level security policy allows the user to INSERT')
  return planned
}

/** False for the mismatches that would make every message a dead letter, such as the text `id` in a `serial` column. */
function canHold({ source, group, type }: PlannedColumn): boolean {
  if (source === 'id') return ['text', 'bytes', 'json'].includes(group)
  return source !== 'time' || type === 'bigint' || ['time', 'number', 'text', 'json'].includes(group)
}
