/** Kafka brokers on loopback that serve metadata and writes, and fail as a test tells them to. */
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { protocolErrors, Reader, readRecordsBatch, Writer } from '@platformatic/kafka'
import { onTestFinished } from 'vitest'

export const API = { produce: 0, fetch: 1, metadata: 3, apiVersions: 18 } as const
const VERSIONS = [
  [API.produce, 11],
  [API.fetch, 17],
  [API.metadata, 12],
] as const
export const TOPIC_ID = '00000000-0000-0000-0000-000000000001'

export interface FakeRecord {
  topic: string
  partition: number
  key: Buffer | null
  value: Buffer
  headers: [Buffer, Buffer][]
}

export interface FakeBatch {
  broker: number
  topic: string
  partition: number
  bytes: number
  records: FakeRecord[]
}

export class FakeKafka {
  /** The index of the broker that leads each partition of each topic, or -1. */
  readonly leaders = new Map<string, number[]>()
  readonly stored: FakeRecord[] = []
  /** Returns the name of the error with which a batch is refused, or null. */
  refuse: (batch: FakeBatch) => string | null = () => null
  /** The time for which a produce response asks the client to pause. */
  throttleTimeMs = 0
  /** The text that accompanies a refused batch. */
  errorMessage: string | null = null
  /** Returns the name of the error that a broker's metadata has for a topic, or null. */
  hide: (topic: string, broker: number) => string | null = () => null
  /** Returns true if it has dealt with the request, which then gets no other response. */
  intercept: (request: { apiKey: number; correlationId: number; broker: number }, socket: Socket) => boolean = () =>
    false
  readonly #ports: number[] = []

  /** Starts brokers that stop when the current test ends. */
  static async start(brokers: number, topics: Record<string, number[]> = {}): Promise<FakeKafka> {
    const kafka = new FakeKafka()
    for (const [name, leaders] of Object.entries(topics)) kafka.leaders.set(name, leaders)
    for (let broker = 0; broker < brokers; broker++) {
      const server = createServer({ noDelay: true }, (socket) => kafka.#serve(broker, socket)).listen(0, '127.0.0.1')
      await once(server, 'listening')
      onTestFinished(() => void server.close())
      kafka.#ports.push((server.address() as AddressInfo).port)
    }
    return kafka
  }

  /** The address of the first broker. */
  get address(): string {
    return `127.0.0.1:${this.#ports[0]}`
  }

  values(topic: string): string[] {
    return this.stored.filter((record) => record.topic === topic).map(({ value }) => value.toString())
  }

  #serve(broker: number, socket: Socket): void {
    let input = Buffer.alloc(0)
    socket.on('error', () => {})
    socket.on('data', (chunk: Buffer) => {
      input = Buffer.concat([input, chunk])
      while (input.length >= 4 && input.length >= 4 + input.readInt32BE()) {
        const request = Reader.from(input.subarray(4, 4 + input.readInt32BE()))
        input = input.subarray(4 + request.length)
        const apiKey = request.readInt16()
        const correlationId = request.skip(2).readInt32()
        request.readString(false) // the client id
        request.skip(1)
        if (this.intercept({ apiKey, correlationId, broker }, socket)) continue
        const response = Writer.create().appendInt32(correlationId)
        if (apiKey === API.apiVersions) writeVersions(response)
        else if (apiKey === API.metadata) this.#metadata(broker, request, response.appendTaggedFields())
        else this.#produce(broker, request, response.appendTaggedFields())
        socket.write(response.appendTaggedFields().prependLength().buffer)
      }
    })
  }

  #metadata(broker: number, request: Reader, response: Writer): void {
    const names = request.readArray((topic) => topic.skip(16).readString())
    response
      .appendInt32(0)
      .appendArray(this.#ports, (w, port, id) =>
        w.appendInt32(id).appendString('127.0.0.1').appendInt32(port).appendString(null),
      )
      .appendString('cluster')
      .appendInt32(0)
      .appendArray(names, (w, name) => {
        const error = this.hide(name, broker) ?? (this.leaders.has(name) ? null : 'UNKNOWN_TOPIC_OR_PARTITION')
        w.appendInt16(codeOf(error)).appendString(name).appendUUID(TOPIC_ID).appendBoolean(false)
        w.appendArray(error ? [] : this.leaders.get(name)!, (w, leader, partition) => {
          w.appendInt16(0).appendInt32(partition).appendInt32(leader).appendInt32(0)
          w.append(Buffer.from([1, 1, 1])) // no replicas
        }).appendInt32(0)
      })
  }

  #produce(broker: number, request: Reader, response: Writer): void {
    request.readNullableString()
    const topics = request.skip(6).readArray((r) => {
      const topic = r.readString()
      const batches = r.readArray((r): FakeBatch => {
        const partition = r.readInt32()
        const bytes = r.readBytes()
        const records = readRecordsBatch(Reader.from(bytes)).records.map(
          ({ key, value, headers }) => ({ topic, partition, key, value, headers }) as FakeRecord,
        )
        return { broker, topic, partition, bytes: bytes.length, records }
      })
      return { topic, batches }
    })
    const writeResult = (w: Writer, batch: FakeBatch): void => {
      const leader = this.leaders.get(batch.topic)?.[batch.partition]
      const misdirected = leader === undefined ? 'UNKNOWN_TOPIC_OR_PARTITION' : 'NOT_LEADER_OR_FOLLOWER'
      const error = leader === broker ? this.refuse(batch) : misdirected
      if (error === null) this.stored.push(...batch.records)
      w.appendInt32(batch.partition).appendInt16(codeOf(error)).append(Buffer.alloc(24))
      w.appendArray([], () => {}).appendString(error === null ? null : this.errorMessage)
      // Like Kafka since 3.7, name the current leader and its epoch in a tagged field.
      if (error !== 'NOT_LEADER_OR_FOLLOWER') w.appendTaggedFields()
      else
        w.append(Buffer.from([1, 0, 9]))
          .appendInt32(leader!)
          .appendInt32(1)
          .appendTaggedFields()
    }
    response
      .appendArray(topics, (w, { topic, batches }) =>
        w.appendString(topic).appendArray(batches, writeResult, true, false),
      )
      .appendInt32(this.throttleTimeMs)
  }
}

function writeVersions(response: Writer): void {
  response
    .appendInt16(0)
    .appendArray([...VERSIONS], (w, [key, version]) => w.appendInt16(key).appendInt16(version).appendInt16(version))
    .appendInt32(0)
}

function codeOf(error: string | null): number {
  return error === null ? 0 : protocolErrors[error]!.code
}
