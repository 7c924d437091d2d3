import type { OptionTable, OptionValues } from '../../base/options/option.ts'
import { POSTGRES_OPTIONS, postgresProblems } from '../../postgres-client/postgres.ts'
import type { OutboundMessage } from '../contract.ts'
import { type CommonOptions, type DefinitionProblem, OUT_RULE_OPTIONS, RULES_MAX } from '../options.ts'
import { isIdentifier, quoteTable } from './identifiers.ts'
import { parseSource, sourceNames } from './sources.ts'

const COLUMNS_MAX = 256

/** The options of a connector of type `postgres`, in addition to the common ones. */
export const POSTGRES_CONNECTOR_OPTIONS = {
  url: {
    type: 'string',
    default: null,
    required: true,
    sentence:
      'Address of the database: postgres://USER@HOST[:PORT]/DATABASE. Add ?sslmode=require to insist on verified TLS.',
  },
  password: POSTGRES_OPTIONS.password,
  batch: {
    type: 'group',
    sentence:
      'Size limits of one INSERT. Queued messages are written immediately, without waiting for a batch to fill.',
    options: {
      messagesMax: {
        type: 'integer',
        default: 1_000,
        min: 1,
        max: 2_000,
        unit: 'count',
        sentence: 'Maximum rows in one INSERT.',
      },
      bytesMax: {
        type: 'integer',
        default: 4 * 1024 * 1024,
        min: 1024,
        max: 16 * 1024 * 1024,
        unit: 'bytes',
        sentence: 'Maximum size of the values in one INSERT. A larger row is written alone.',
      },
    },
  },
  events: {
    type: 'group',
    sentence: 'Client events, such as connects and disconnects, to write to a table.',
    options: {
      types: { type: 'list', default: [], sentence: 'Event types, such as client.*.' },
      table: {
        type: 'string',
        default: null,
        absent: 'events are not written',
        sentence: 'Table for the events, as TABLE or SCHEMA.TABLE. Without columns, it is created if it is missing.',
      },
      columns: {
        type: 'mapping',
        default: null,
        absent: 'the standard columns',
        sentence: "Columns of an existing table, each with the source of its value, such as 'device: clientId'.",
      },
    },
  },
  out: {
    type: 'records',
    entryName: 'rule',
    max: RULES_MAX,
    sentence: 'Mappings that select the MQTT messages to write, and their tables.',
    entries: {
      ...OUT_RULE_OPTIONS,
      table: {
        type: 'string',
        default: null,
        required: true,
        sentence: 'Table for the messages, as TABLE or SCHEMA.TABLE. Without columns, it is created if it is missing.',
      },
      columns: {
        type: 'mapping',
        default: null,
        absent: 'the standard columns',
        sentence:
          "Columns of an existing table, each with the source of its value, such as 'device: topic[1]' or 'celsius: payload.temperature'.",
      },
    },
  },
  tls: POSTGRES_OPTIONS.tls,
} as const satisfies OptionTable

export type PostgresDefinition = { type: 'postgres' } & CommonOptions & OptionValues<typeof POSTGRES_CONNECTOR_OPTIONS>

/** Where a rule writes its messages, or a connector its events. */
export interface Destination {
  kind: OutboundMessage['kind']
  table: string
  /** The source of each column. Null selects the standard columns. */
  columns: Readonly<Record<string, string>> | null
}

export function checkPostgresDefinition(definition: PostgresDefinition): DefinitionProblem[] {
  const { out, events } = definition
  const problems = postgresProblems(definition)
  const report = (key: string, problem: string): void => void problems.push({ key, problem })
  for (const [index, rule] of out.entries())
    problems.push(...checkDestination(`out.${index}`, { ...rule, kind: 'message' }))
  if (events.types.length === 0) {
    if (events.table !== null) report('events.types', 'is required if events.table is set')
    else if (out.length === 0) report('out', 'must have at least one mapping, unless events.types is set')
  } else if (events.table === null) report('events.table', 'is required if events.types is set')
  else {
    const { table, columns } = events
    problems.push(...checkDestination('events', { kind: 'event', table, columns }))
    if (columns === null && out.some((rule) => rule.columns === null && rule.table === table))
      report('events.table', 'must differ from the tables for messages, whose standard columns are different')
  }
  return problems
}

function checkDestination(key: string, { kind, table, columns }: Destination): DefinitionProblem[] {
  const problems: DefinitionProblem[] = []
  const report = (name: string, problem: string): void => void problems.push({ key: `${key}.${name}`, problem })
  if (quoteTable(table) === null)
    report('table', 'must be TABLE or SCHEMA.TABLE, with names of at most 63 bytes and without placeholders')
  if (columns === null) return problems
  const entries = Object.entries(columns)
  if (entries.length === 0 || entries.length > COLUMNS_MAX) report('columns', `must have 1 to ${COLUMNS_MAX} columns`)
  for (const [name, source] of entries) {
    if (!isIdentifier(name)) report('columns', 'must have column names of at most 63 bytes')
    else if (parseSource(kind, source) === null) report(`columns.${name}`, `must be one of ${sourceNames(kind)}`)
  }
  return problems
}
