import { PostgresServer } from '../../../support/postgres.ts'
import { until } from '../../../support/wait.ts'
import type { Arrival, Target } from './target.ts'

const TABLE = 'chaos'

/** A PostgreSQL server with the table that the connector creates. Its stops alternate between a crash and a clean shutdown. */
export class PostgresTarget implements Target {
  readonly type = 'postgres'
  readonly isExactlyOnce = true
  readonly #host: string
  readonly #ports: readonly number[]
  #server: PostgresServer | null = null
  #stops = 0

  /** @param ports two free ports */
  constructor(host: string, ports: readonly number[]) {
    this.#host = host
    this.#ports = ports
  }

  definition(filter: string): Record<string, unknown> {
    const url = new URL(this.#server!.url)
    url.hostname = this.#host
    return { type: 'postgres', url: url.href, out: [{ filter, table: TABLE }] }
  }

  /** Adds columns for the order of the inserts, and for whether `take` has returned a row. */
  async prepare(): Promise<void> {
    const exists = async () =>
      (await this.#server!.query(`SELECT FROM pg_tables WHERE tablename = '${TABLE}'`)).length > 0
    await until('the connector has created its table', exists)
    await this.#server!.query(`
      ALTER TABLE ${TABLE} ADD arrival bigserial, ADD taken boolean DEFAULT false;
      CREATE INDEX ON ${TABLE} (arrival) WHERE NOT taken`)
  }

  /** The rows stay in the table, because its unique key must still reject a batch that is sent again. */
  take(): Promise<Arrival[]> {
    return this.#server!.query<Arrival>(`
      WITH arrived AS (UPDATE ${TABLE} SET taken = true WHERE NOT taken RETURNING arrival, topic, payload)
      SELECT topic, convert_from(payload, 'UTF8') AS payload FROM arrived ORDER BY arrival`)
  }

  async start(): Promise<void> {
    if (this.#server !== null) return await this.#server.restart()
    this.#server = await PostgresServer.start({
      ports: this.#ports,
      settings: { listen_addresses: [...new Set(['127.0.0.1', this.#host])].join() },
      // The nodes may connect from their own network namespaces.
      hba: ['host all all all scram-sha-256'],
    })
  }

  async stop(): Promise<void> {
    await (this.#stops++ % 2 === 0 ? this.#server?.crash() : this.#server?.stop())
  }

  hang(): void {
    this.#server?.pause()
  }

  resume(): void {
    this.#server?.resume()
  }

  async close(): Promise<void> {
    await this.#server?.close()
  }
}
