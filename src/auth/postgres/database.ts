import type { Client, QueryResult } from 'pg'
import { BrokerError } from '../../base/errors.ts'
import { pg } from '../../base/io/libraries.ts'
import type { MetricSink } from '../../base/metrics.ts'
import type { HttpEnvironment } from '../../base/net/http-client.ts'
import { InvalidPluginResponse } from '../../base/net/invalid-response.ts'
import type { Clock } from '../../base/time/clock.ts'
import {
  cancelPostgres,
  connectPostgres,
  destroyPostgres,
  type PostgresOptions,
} from '../../postgres-client/postgres.ts'
import { WorkPool } from '../work-pool.ts'
import type { Bindings, Statement } from './statement.ts'

export type Row = Readonly<Record<string, unknown>>

export interface DatabaseOptions extends PostgresOptions {
  clock: Clock
  connectionsMax: number
  /** The limit for each of waiting for a connection, opening one, and running a query. */
  timeoutMs: number
  environment: HttpEnvironment | undefined
}

const WAITING_MAX = 5_000
const IDLE_MS = 60_000
/**
 * The SQLSTATE classes that concern the server or the connection, not the query. They include locks that time out (55), as
 * during a migration, and deadlocks and a standby's recovery conflicts (40).
 */
const OUTAGE = /^(08|25P03|28|3D|40|53|55|57|58|72|F0|XX)/
/** The OID of the type `char(n)`. */
const BPCHAR = 1042

/**
 * A bounded pool of connections, which are opened on demand. Each runs one unnamed statement at a time and has no session
 * state, so PgBouncer can serve it in transaction mode.
 */
export class Database {
  readonly #options: DatabaseOptions
  readonly #pool: WorkPool
  readonly #open = new Set<Client>()
  /** Used as a stack, so that the connections that a burst has added become idle and close. */
  #idle: { client: Client; cancelTimer(): void }[] = []
  #closed = false

  constructor(options: DatabaseOptions) {
    const { clock, connectionsMax, timeoutMs } = options
    this.#options = options
    this.#pool = new WorkPool({
      clock,
      runningMax: connectionsMax,
      waitingMax: WAITING_MAX,
      waitMsMax: timeoutMs,
      hasReserve: true,
    })
  }

  /**
   * Runs a query. Rejects with {@link InvalidPluginResponse} if the database is up but refuses this query.
   *
   * @param name the query's option. Each has its own queue, so a storm of new logins cannot starve those that are half done.
   * @param owner the tenant to which the login is attributed
   */
  query(name: string, statement: Statement, bindings: Bindings, owner: string = bindings.tenant): Promise<Row[]> {
    const values = statement.parameters.map((parameter) => bindings[parameter])
    const work = async () => {
      const client = await this.#acquire()
      try {
        const rows = await this.#execute(client, name, statement.text, values)
        this.#release(client)
        return rows
      } catch (error) {
        if (error instanceof BrokerError && error.code === 'TIMEOUT') cancelPostgres(client)
        else if (error instanceof pg().DatabaseError && !OUTAGE.test(error.code ?? '')) {
          this.#release(client)
          throw new InvalidPluginResponse(`${name} failed: ${error.message} (SQLSTATE ${error.code})`)
        } else destroyPostgres(client)
        throw error
      }
    }
    return this.#pool.run(owner, work, name)
  }

  close(): void {
    this.#closed = true
    for (const { cancelTimer } of this.#idle.splice(0)) cancelTimer()
    for (const client of this.#open) destroyPostgres(client)
  }

  collect(sink: MetricSink): void {
    sink.gauge('flockmq_auth_postgres_connections', 'Open connections to the user database.', this.#open.size)
    sink.gauge('flockmq_auth_postgres_waiting', 'Queries waiting for a database connection.', this.#pool.waiting)
  }

  #execute(client: Client, name: string, text: string, values: unknown[]): Promise<Row[]> {
    const { clock, timeoutMs } = this.#options
    return new Promise((resolve, reject) => {
      const cancelTimer = clock.after(timeoutMs, () =>
        reject(new BrokerError('TIMEOUT', `${name} got no response from PostgreSQL within ${timeoutMs} ms`)),
      )
      client
        .query(text, values)
        .then((result) => resolve(withoutPadding(result)), reject)
        .finally(cancelTimer)
    })
  }

  async #acquire(): Promise<Client> {
    const idle = this.#idle.pop()
    idle?.cancelTimer()
    if (idle !== undefined) return idle.client
    if (this.#closed) throw new BrokerError('CLOSED', 'The node is stopping')
    const { timeoutMs: connectTimeoutMs, environment } = this.#options
    const context = { connectTimeoutMs, environment, applicationName: 'flockmq-auth' }
    const client = await connectPostgres(this.#options, context)
    this.#open.add(client)
    // `error` comes first when the server ends a session, and the connection is unusable from then on.
    client.on('error', () => this.#discard(client)).on('end', () => this.#discard(client))
    return client
  }

  #release(client: Client): void {
    if (this.#closed || !this.#open.has(client)) return this.#discard(client)
    this.#idle.push({ client, cancelTimer: this.#options.clock.after(IDLE_MS, () => this.#discard(client)) })
  }

  #discard(client: Client): void {
    this.#idle.find((idle) => idle.client === client)?.cancelTimer()
    this.#idle = this.#idle.filter((idle) => idle.client !== client)
    if (this.#open.delete(client)) destroyPostgres(client)
  }
}

/** Removes the spaces with which PostgreSQL pads a `char(n)` value. Its own comparisons and casts ignore them too. */
function withoutPadding({ rows, fields }: QueryResult): Row[] {
  for (const { name, dataTypeID } of fields) {
    if (dataTypeID !== BPCHAR) continue
    for (const row of rows) if (typeof row[name] === 'string') row[name] = row[name].replace(/(?<! ) +$/, '')
  }
  return rows
}
