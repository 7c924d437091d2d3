import type { Client, QueryResultRow } from 'pg'
import { connectPostgres, destroyPostgres } from '../../postgres-client/postgres.ts'
import type { DriverContext } from '../contract.ts'
import type { PostgresDefinition } from './definition.ts'
import { asServerError, isOutage, type ServerError } from './failures.ts'

/** The server cancels a statement after this share of `timeoutMs`, so that its error arrives before the runner's timeout. */
const STATEMENT_SHARE = 0.75

/**
 * A connection that keeps no state in the server between transactions, and runs one unnamed statement at a time. That
 * is what PgBouncer's transaction mode requires.
 */
export class Session {
  readonly #client: Client
  readonly #begin: string

  /** `context.signal` closes the session. */
  static async open(context: DriverContext<PostgresDefinition>): Promise<Session> {
    const { connector, httpEnvironment: environment, signal } = context
    const { definition, tenant, name } = connector
    const applicationName = `flockmq ${tenant}/${name}`
    const client = await connectPostgres(definition, {
      connectTimeoutMs: definition.timeoutMs,
      applicationName,
      environment,
    })
    if (signal.aborted) destroyPostgres(client)
    signal.throwIfAborted()
    signal.addEventListener('abort', () => destroyPostgres(client))
    return new Session(client, definition.timeoutMs)
  }

  private constructor(client: Client, timeoutMs: number) {
    this.#client = client
    // The server does not notice that a client has gone while it waits for a lock. Without these timeouts, every retry
    // would leave a backend behind, and the open transaction of a dead node would block its successor. With
    // `synchronous_commit` off, a crash of the server would lose rows that have left the queue. Compiling the
    // catalog query would take far longer than running it.
    const limitMs = Math.ceil(timeoutMs * STATEMENT_SHARE)
    this.#begin = `BEGIN;
      SET LOCAL statement_timeout = ${limitMs};
      SET LOCAL idle_in_transaction_session_timeout = ${limitMs};
      SET LOCAL jit = off;
      SELECT set_config('synchronous_commit', 'local', true) WHERE current_setting('synchronous_commit') = 'off'`
  }

  /** Runs one statement in its own transaction, and resolves once that is committed. */
  run<Row extends QueryResultRow>(text: string, values: unknown[] = []): Promise<Row[]> {
    return this.#transact(text, values, 'COMMIT')
  }

  /** Like `run`, but returns an error that the statement or its values may have caused. Throws in an outage. */
  attempt(text: string, values: unknown[]): Promise<ServerError | null> {
    return failureOf(this.run(text, values))
  }

  /** Like `attempt`, but rolls the statement back after checking its deferred constraints. */
  trial(text: string, values: unknown[]): Promise<ServerError | null> {
    return failureOf(this.#transact(text, values, 'SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK'))
  }

  async #transact<Row extends QueryResultRow>(text: string, values: unknown[], end: string): Promise<Row[]> {
    await this.#client.query(this.#begin)
    try {
      const { rows } = await this.#client.query<Row>(text, values)
      await this.#client.query(end)
      return rows
    } catch (error) {
      // If the connection is lost, the statement's error names the cause better.
      await this.#client.query('ROLLBACK').catch(() => {})
      throw error
    }
  }

  onLost(listener: (error: Error) => void): void {
    this.#client.on('error', listener)
  }

  close(): void {
    destroyPostgres(this.#client)
  }
}

async function failureOf(statement: Promise<unknown>): Promise<ServerError | null> {
  try {
    await statement
    return null
  } catch (error) {
    const failure = asServerError(error)
    if (failure === null || isOutage(failure)) throw error
    return failure
  }
}
