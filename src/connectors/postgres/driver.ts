import { BrokerError, errorMessage } from '../../base/errors.ts'
import { topicMatches } from '../../domain/topic.ts'
import {
  type ConnectorDriver,
  type OpenContext,
  type OutboundMessage,
  type RemoteConnection,
  resultOf,
  type SendLimits,
  type SendResult,
} from '../contract.ts'
import type { Row } from './blame.ts'
import type { Destination, PostgresDefinition } from './definition.ts'
import { quoteTable } from './identifiers.ts'
import { Session } from './session.ts'
import { checkTable, TableWriter } from './table-writer.ts'

/**
 * After this share of `timeoutMs`, a batch starts no further INSERT and defers its remaining messages. Finding many bad
 * rows takes many statements, which must not add up to a timeout.
 */
const BATCH_SHARE = 1 / 8

/**
 * The rows of the messages whose batch was not completed. They outlive the connection, so that retries for a failing
 * table do not write to the other tables again.
 */
const begun = new WeakMap<OutboundMessage, Row[]>()

export const postgresDriver: ConnectorDriver<PostgresDefinition> = {
  async open(context) {
    const session = await Session.open(context)
    const connection = new PostgresConnection(session, context)
    try {
      await connection.prepare()
    } catch (error) {
      session.close()
      throw error
    }
    return connection
  },

  async test(context) {
    const session = await Session.open(context)
    try {
      const destinations = destinationsOf(routesOf(context.connector.definition))
      for (const destination of destinations) await checkTable(session, destination)
    } finally {
      session.close()
    }
  },
}

/** The destinations of one definition. Rules with the same table and columns share one, and so one INSERT. */
interface Routes {
  rules: { filter: string; table: string; destination: Destination }[]
  events: Destination | null
}

/** Cached, so that the rows in {@link begun} have the same destination objects as those of a later connection. */
const knownRoutes = new WeakMap<PostgresDefinition, Routes>()

function routesOf(definition: PostgresDefinition): Routes {
  const known = knownRoutes.get(definition)
  if (known !== undefined) return known
  const shared = new Map<string, Destination>()
  const rules = definition.out.map(({ filter, table, columns }) => {
    const key = JSON.stringify([table, columns])
    if (!shared.has(key)) shared.set(key, { kind: 'message', table, columns })
    return { filter, table: quoteTable(table)!, destination: shared.get(key)! }
  })
  const { table, columns } = definition.events
  const routes: Routes = { rules, events: table === null ? null : { kind: 'event', table, columns } }
  knownRoutes.set(definition, routes)
  return routes
}

function destinationsOf({ rules, events }: Routes): Set<Destination> {
  return new Set([...rules.map(({ destination }) => destination), ...(events === null ? [] : [events])])
}

class PostgresConnection implements RemoteConnection {
  readonly limits: SendLimits
  readonly #session: Session
  readonly #context: OpenContext<PostgresDefinition>
  /** The current routes, followed by those that updates have removed. */
  readonly #routes: Routes[]
  readonly #writers = new Map<Destination, TableWriter>()

  constructor(session: Session, context: OpenContext<PostgresDefinition>) {
    const { definition, formerDefinitions = [] } = context.connector
    this.limits = { ...definition.batch, batchesMax: 1 }
    this.#session = session
    this.#context = context
    this.#routes = [definition, ...formerDefinitions].map(routesOf)
  }

  /** Creates and checks the tables, so that the status shows a problem before the first message. */
  async prepare(): Promise<void> {
    for (const destination of destinationsOf(this.#routes[0]!)) await this.#writerOf(destination).prepare()
    this.#session.onLost((error) =>
      this.#context.lost(new BrokerError('UNAVAILABLE', `Lost the connection to PostgreSQL: ${errorMessage(error)}`)),
    )
  }

  async send(messages: readonly OutboundMessage[]): Promise<readonly SendResult[]> {
    const { clock, connector } = this.#context
    const deadlineMs = clock.monotonic() + connector.definition.timeoutMs * BATCH_SHARE
    const rowsByMessage = messages.map((outbound) => begun.get(outbound) ?? this.#rowsOf(outbound))
    const pending = new Map<Destination, Row[]>()
    for (const row of rowsByMessage.flat()) {
      if (row.outcome !== undefined) continue
      pending.getOrInsert(row.destination, []).push(row)
    }
    const waiting = (): Row[] => {
      const later = this.#context.readAhead().map((outbound) => begun.get(outbound) ?? this.#rowsOf(outbound))
      return [...rowsByMessage, ...later].flat().filter(({ outcome }) => outcome === undefined)
    }
    try {
      for (const [destination, rows] of pending) {
        await this.#writerOf(destination).write(rows, deadlineMs, waiting)
        if (clock.monotonic() >= deadlineMs) break
      }
    } catch (error) {
      for (const [index, outbound] of messages.entries()) begun.set(outbound, rowsByMessage[index]!)
      throw error
    }
    return rowsByMessage.map((rows, index) => {
      const result = resultOf(rows)
      if (result === 'deferred') begun.set(messages[index]!, rows)
      return result
    })
  }

  close(): void {
    this.#session.close()
  }

  /** Returns one row for each table that a matching rule names. The first rule for a table decides the columns. */
  #rowsOf(outbound: OutboundMessage): Row[] {
    for (const { rules, events } of this.#routes) {
      if (outbound.kind === 'event') {
        if (events !== null) return [{ outbound, destination: events, outcome: undefined }]
        continue
      }
      const matching = rules.filter(({ filter }) => topicMatches(filter, outbound.message.topic))
      if (matching.length === 0) continue
      return matching
        .filter((rule) => matching.find(({ table }) => table === rule.table) === rule)
        .map(({ destination }) => ({ outbound, destination, outcome: undefined }))
    }
    return []
  }

  #writerOf(destination: Destination): TableWriter {
    return this.#writers.getOrInsertComputed(
      destination,
      () => new TableWriter(this.#session, destination, this.#context),
    )
  }
}
