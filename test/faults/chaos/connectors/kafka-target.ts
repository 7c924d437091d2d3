import { kcat, type ReadRecord } from '../../../support/kafka/kcat.ts'
import { KafkaServer } from '../../../support/kafka/server.ts'
import type { Arrival, Target } from './target.ts'

const TOPIC = 'chaos'
const PARTITIONS = 3

/** A Kafka broker, read with kcat. It is stopped with SIGKILL, which loses nothing because the page cache survives. */
export class KafkaTarget implements Target {
  readonly type = 'kafka'
  readonly #host: string
  readonly #ports: readonly number[]
  /** The next offset to read, by partition. */
  readonly #offsets: number[] = Array(PARTITIONS).fill(0)
  #server: KafkaServer | null = null

  /** @param ports four free ports */
  constructor(host: string, ports: readonly number[]) {
    this.#host = host
    this.#ports = ports
  }

  definition(filter: string): Record<string, unknown> {
    return { type: 'kafka', brokers: [this.#server!.address], out: [{ filter, topic: TOPIC }] }
  }

  async take(): Promise<Arrival[]> {
    return (await Promise.all(this.#offsets.map((_, partition) => this.#read(partition)))).flat()
  }

  async start(): Promise<void> {
    if (this.#server !== null) return await this.#server.restart()
    const properties = { 'num.partitions': PARTITIONS }
    this.#server = await KafkaServer.start({ host: this.#host, ports: this.#ports, properties })
    // A metadata request creates the topic, so that it can be read before the first record.
    await kcat(this.#server.address, ['-L', '-t', TOPIC, '-X', 'allow.auto.create.topics=true'])
  }

  async stop(): Promise<void> {
    await this.#server?.kill()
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

  async #read(partition: number): Promise<Arrival[]> {
    const from = ['-t', TOPIC, '-p', String(partition), '-o', String(this.#offsets[partition])]
    const output = await kcat(this.#server!.address, ['-C', ...from, '-e', '-q', '-J', '-X', 'fetch.wait.max.ms=10'])
    const lines = output.toString().split('\n')
    const records = lines.filter((line) => line !== '').map((line) => JSON.parse(line) as ReadRecord)
    if (records.length > 0) this.#offsets[partition] = records.at(-1)!.offset + 1
    return records.map(({ key, payload }) => ({ topic: key ?? '', payload: payload ?? '' }))
  }
}
