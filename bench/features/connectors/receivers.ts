/** The receiving ends of the connector benchmarks. Each counts the messages that have really arrived. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import pg from 'pg'
import { PUBACK } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import { freePort } from '../../../test/support/free-ports.ts'
import { kcat } from '../../../test/support/kafka/kcat.ts'
import { KafkaServer } from '../../../test/support/kafka/server.ts'
import { PostgresServer } from '../../../test/support/postgres.ts'
import { LOCAL_BROKER, startBroker } from '../../harness/brokers/index.ts'
import { moveToGeneratorCore } from '../../harness/child.ts'
import { FILTER } from '../../harness/clients/publishers.ts'

const KAFKA_TOPIC = 'bench'
const TABLE = 'bench'
/** The rows of a growing table are counted this often, to show progress. */
const COUNT_PERIOD_MS = 10_000

export interface Receiver {
  /** The connector that sends to this receiver, or null if it subscribes to FlockMQ directly. */
  definition: object | null
  received(): Promise<number>
  close(): Promise<void>
}

class Subscriber extends Link {
  received = 0

  override onPublish(_head: number, packetId: number): void {
    this.received++
    this.appendAck(PUBACK, packetId)
  }

  protected override onChunkEnd(): void {
    this.flush()
  }
}

export async function persistentSubscriber({ host, port }: Target): Promise<Receiver> {
  const link = new Subscriber({ host, port, version: 4, clientId: 'subscriber', clean: false })
  await link.open()
  await link.subscribe([FILTER], 1)
  return { definition: null, received: async () => link.received, close: () => link.close() }
}

/** Mosquitto with one subscriber. */
export async function mosquitto(): Promise<Receiver> {
  const broker = await startBroker({ ...LOCAL_BROKER, name: 'mosquitto' })
  moveToGeneratorCore(broker.target.pid)
  const subscriber = await persistentSubscriber(broker.target)
  return {
    definition: { type: 'mqtt', url: `mqtt://127.0.0.1:${broker.target.port}`, out: [{ filter: FILTER, qos: 1 }] },
    received: subscriber.received,
    close: () => subscriber.close().then(broker.stop),
  }
}

/** A Kafka broker with one partition, whose end offset is the number of messages. */
export async function kafka(): Promise<Receiver> {
  const server = await KafkaServer.start({ properties: { 'num.partitions': 1 } })
  // A metadata request creates the topic, so that its offset can be read before the first record.
  await kcat(server.address, ['-L', '-t', KAFKA_TOPIC, '-X', 'allow.auto.create.topics=true'])
  return {
    definition: { type: 'kafka', brokers: [server.address], out: [{ filter: FILTER, topic: KAFKA_TOPIC }] },
    received: async () => {
      const output = await kcat(server.address, ['-Q', '-t', `${KAFKA_TOPIC}:0:-1`])
      return Number(/offset (\d+)/.exec(output.toString())?.[1] ?? 0)
    },
    close: () => server.close(),
  }
}

/**
 * PostgreSQL with its default durability and cache, and the table that the connector creates. Counting the rows scans the table
 * and would slow down the inserts, so it waits until the table's size stops growing.
 */
export async function postgres(): Promise<Receiver> {
  const server = await PostgresServer.start({ settings: { fsync: 'on', shared_buffers: '128MB' } })
  const client = new pg.Client(server.url)
  await client.connect()
  const select = async (text: string) => Number((await client.query(`SELECT ${text}`)).rows[0].value)
  let lastBytes = 0
  let counted = { rows: 0, atMs: performance.now() }
  return {
    definition: { type: 'postgres', url: server.url, out: [{ filter: FILTER, table: TABLE }] },
    received: async () => {
      const bytes = await select(`pg_relation_size(to_regclass('${TABLE}')) AS value`)
      const isDue = bytes === lastBytes || performance.now() - counted.atMs > COUNT_PERIOD_MS
      lastBytes = bytes
      if (bytes > 0 && isDue)
        counted = { rows: await select(`count(*) AS value FROM ${TABLE}`), atMs: performance.now() }
      return counted.rows
    },
    close: () => client.end().then(() => server.close()),
  }
}

/** An HTTP endpoint. It refuses connections until `listen` is called. */
export async function httpEndpoint(): Promise<Receiver & { listen(): Promise<unknown> }> {
  const port = await freePort()
  let received = 0
  const server = createServer((request, response) => {
    const chunks: Buffer[] = []
    request.on('data', (chunk: Buffer) => chunks.push(chunk))
    request.on('end', () => {
      received += (JSON.parse(Buffer.concat(chunks).toString()) as { messages: unknown[] }).messages.length
      response.writeHead(204).end()
    })
  })
  return {
    definition: { type: 'http', url: `http://127.0.0.1:${port}/`, out: [{ filter: FILTER }] },
    listen: () => once(server.listen(port, '127.0.0.1'), 'listening'),
    received: async () => received,
    close: async () => server.close().closeAllConnections(),
  }
}
