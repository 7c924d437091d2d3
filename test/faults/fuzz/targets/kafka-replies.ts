import type { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { createRecordsBatch, Reader, Writer } from '@platformatic/kafka'
import { silentLogger } from '../../../../src/base/logging.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import type { OpenContext, RemoteConnection } from '../../../../src/connectors/contract.ts'
import type { KafkaDefinition } from '../../../../src/connectors/kafka/definition.ts'
import { kafkaDriver } from '../../../../src/connectors/kafka/driver.ts'
import { kafkaConnector, outbound } from '../../../modules/connectors/kafka/fixtures.ts'
import type { FuzzTarget } from '../fuzz.ts'
import { withServer } from '../mock-server.ts'

/** The key and version of each API that the connector uses. */
const APIS = {
  produce: [0, 11],
  fetch: [1, 17],
  listOffsets: [2, 9],
  metadata: [3, 12],
  offsetCommit: [8, 9],
  offsetFetch: [9, 9],
  findCoordinator: [10, 6],
  joinGroup: [11, 9],
  heartbeat: [12, 4],
  leaveGroup: [13, 5],
  syncGroup: [14, 5],
  saslHandshake: [17, 1],
  apiVersions: [18, 3],
  saslAuthenticate: [36, 2],
} as const
export type Api = keyof typeof APIS
const NAMES = Object.keys(APIS) as Api[]
const TOPIC_ID = '00000000-0000-0000-0000-000000000001'
/** The server replaces this with the client's nonce, which has the same length. */
export const NONCE = 'N'.repeat(22)
/** A run ends once the client has sent no request for this long. */
const QUIET_MS = 20
/** The server ignores offsets, so a damaged batch can look like a topic without end. */
const REQUESTS_MAX = 100

const one = (writer: Writer, write: (entry: Writer) => void): Writer => writer.appendArray([0], write)
/** Starts a response with its throttle time. */
const start = (): Writer => Writer.create().appendInt32(0)
const ofPartition = (writer: Writer, write: (partition: Writer) => void): Writer =>
  one(writer, (topic) => one(topic.appendString('t'), (partition) => write(partition.appendInt32(0))))

export function fetchReply(batches: Buffer): Buffer {
  return one(start().appendInt16(0).appendInt32(0), (topic) =>
    one(topic.appendUUID(TOPIC_ID), (partition) => {
      partition.appendInt32(0).appendInt16(0).appendInt64(9n).appendInt64(9n).appendInt64(0n)
      one(partition, (aborted) => aborted.appendInt64(7n).appendInt64(0n))
      partition.appendInt32(-1).appendBytes(batches)
    }),
  ).appendTaggedFields().buffer
}

export function joinReply(subscription: Buffer, errorCode = 0, memberId = 'm'): Buffer {
  const writer = start().appendInt16(errorCode).appendInt32(1).appendString('consumer').appendString('roundrobin')
  writer.appendString('m').appendBoolean(false).appendString(memberId)
  return one(writer, (member) => member.appendString('m').appendString(null).appendBytes(subscription)).buffer
}

export function syncReply(assignment: Buffer): Buffer {
  return start().appendInt16(0).appendString('consumer').appendString('roundrobin').appendBytes(assignment).buffer
}

export function saslReply(message: string, lifetimeMs = 0n): Buffer {
  return Writer.create().appendInt16(0).appendString(null).appendBytes(Buffer.from(message)).appendInt64(lifetimeMs)
    .buffer
}

/** @param older the latest version of each API for which the server is older than the client */
export function versionsReply(older: Partial<Record<Api, number>> = {}): Buffer {
  const apis = NAMES.map((name) => [APIS[name][0], older[name] ?? APIS[name][1]] as const)
  return Writer.create().appendInt16(0).appendArray(apis, writeVersions).appendInt32(0).buffer
}

function writeVersions(writer: Writer, [key, latest]: readonly [number, number]): void {
  writer.appendInt16(key).appendInt16(0).appendInt16(latest)
}

function batch(compression: 'none' | 'gzip' | 'snappy' | 'lz4'): Buffer {
  const record = { topic: 't', key: Buffer.from('key'), value: Buffer.from('value'), timestamp: 1n }
  return createRecordsBatch([record, record], { compression }).buffer
}

const TOPIC_LIST = Writer.create().appendInt16(0).appendInt32(1).appendString('t', false).buffer
export const PRODUCE_REPLY = ofPartition(Writer.create(), (partition) =>
  partition.append(Buffer.alloc(26)).appendUnsignedVarInt(1).appendString(null),
).appendInt32(0).buffer
const VALID: Record<Api, Buffer> = {
  produce: PRODUCE_REPLY,
  fetch: fetchReply(batch('none')),
  listOffsets: ofPartition(start(), (partition) => partition.append(Buffer.alloc(22))).buffer,
  // The server writes the brokers before this, so that no mutation can send the client to another address.
  metadata: one(Writer.create().appendString('cluster').appendInt32(1), (topic) => {
    topic.appendInt16(0).appendString('t').appendUUID(TOPIC_ID).appendBoolean(false)
    one(topic, (partition) =>
      partition
        .appendInt16(0)
        .appendInt32(0)
        .appendInt32(1)
        .appendInt32(0)
        .append(Buffer.of(1, 1, 1)),
    ).appendInt32(0)
  }).buffer,
  offsetCommit: ofPartition(start(), (partition) => partition.appendInt16(0)).buffer,
  offsetFetch: one(start(), (group) =>
    ofPartition(group.appendString('g'), (partition) =>
      partition.appendInt64(-1n).appendInt32(0).appendString(null).appendInt16(0),
    ).appendInt16(0),
  ).buffer,
  // The client uses only the coordinator's id.
  findCoordinator: one(start(), (coordinator) =>
    coordinator.appendString('g').appendInt32(1).appendString('').appendInt32(0).appendInt16(0).appendString(null),
  ).buffer,
  joinGroup: joinReply(Buffer.concat([TOPIC_LIST, Buffer.alloc(4)])),
  heartbeat: start().appendInt16(0).buffer,
  leaveGroup: start().appendInt16(0).appendUnsignedVarInt(1).buffer,
  syncGroup: syncReply(Buffer.concat([TOPIC_LIST, Buffer.of(0, 0, 0, 1), Buffer.alloc(8)])),
  saslHandshake: Writer.create().appendInt16(0).appendInt32(1).appendString('PLAIN', false).buffer,
  apiVersions: versionsReply(),
  saslAuthenticate: saslReply('', 3_600_000n),
}

/** The response to version 1 of ApiVersions, which the client sends before it authenticates. */
const VERSIONS_BEFORE_SASL = Writer.create()
  .appendInt16(0)
  .appendArray(Object.values(APIS), writeVersions, false, false)
  .appendInt32(0).buffer

export interface Script {
  /** The bodies that replace the valid responses. */
  replies?: Partial<Record<Api, Buffer>>
  advertisedPort?: number
  onRequest?(api: Api): void
}

/** Returns a Kafka broker with the topic `t`, which also coordinates the group `g`. */
export function kafkaServer({ replies = {}, advertisedPort, onRequest }: Script): (socket: Socket) => void {
  const respond = (socket: Socket, request: Buffer): void => {
    const header = Reader.from(request)
    const key = header.readInt16()
    const api = NAMES.find((name) => APIS[name][0] === key)!
    onRequest?.(api)
    const version = header.readInt16()
    const response = Writer.create().appendInt32(header.readInt32())
    if (api !== 'apiVersions' && api !== 'saslHandshake') response.appendTaggedFields()
    if (api === 'metadata') {
      const port = advertisedPort ?? socket.localPort!
      one(response.appendInt32(0), (w) =>
        w.appendInt32(1).appendString('127.0.0.1').appendInt32(port).appendString(null),
      )
    }
    const nonce = /,r=(.{22})/.exec(request.toString('latin1'))?.[1] ?? NONCE
    const body = api === 'apiVersions' && version === 1 ? VERSIONS_BEFORE_SASL : (replies[api] ?? VALID[api])
    response.append(Buffer.from(body.toString('latin1').replace(NONCE, nonce), 'latin1'))
    socket.write(response.appendTaggedFields().prependLength().buffer)
  }
  return (socket) => {
    let input = Buffer.alloc(0)
    socket.on('data', (chunk: Buffer) => {
      input = Buffer.concat([input, chunk])
      while (input.length >= 4 && input.length >= 4 + input.readInt32BE()) {
        const end = 4 + input.readInt32BE()
        respond(socket, input.subarray(4, end))
        input = input.subarray(end)
      }
    })
  }
}

/** Opens a connector in both directions, sends a message, and consumes until `done` resolves or the connection is lost. */
export async function runConnector(
  port: number,
  options: object,
  done: () => Promise<unknown>,
  overrides: Partial<OpenContext<KafkaDefinition>> = {},
): Promise<void> {
  let lost: (error: Error) => void = () => {}
  const failed = new Promise<never>((_resolve, reject) => (lost = reject))
  failed.catch(() => {})
  const connection: RemoteConnection = await kafkaDriver.open({
    connector: kafkaConnector({
      brokers: [`127.0.0.1:${port}`],
      groupId: 'g',
      createTopics: false,
      out: [{ filter: 'out', topic: 't' }],
      in: [{ topic: 't', mqttTopic: 'in' }],
      ...options,
    }),
    clusterId: 'c',
    clock: systemClock,
    logger: silentLogger,
    signal: new AbortController().signal,
    partition: 0,
    receive: async () => {},
    reject: async () => {},
    discard: () => {},
    lost,
    sessionOpened: () => {},
    warn: () => {},
    refused: () => {},
    ...overrides,
  })
  await Promise.race([connection.send([outbound('out', 'x')]).then(done), failed]).finally(() => connection.close())
}

export const sasl = (mechanism: string): object => ({ sasl: { mechanism, username: 'u', password: 'p' } })

const sample = (api: Api, body: Buffer): Buffer => Buffer.concat([Buffer.of(NAMES.indexOf(api)), body])

/** What Kafka sends to a connector. An input is the index of an API, and the body of every response to that API. */
export const target: FuzzTarget = {
  samples: () => [
    // The first heartbeat comes only after a second.
    ...NAMES.filter((api) => api !== 'heartbeat').map((api) => sample(api, VALID[api])),
    ...(['gzip', 'snappy', 'lz4'] as const).map((codec) => sample('fetch', fetchReply(batch(codec)))),
    sample('saslAuthenticate', saslReply(`r=${NONCE}x,s=c2FsdA==,i=4096`)),
  ],
  run(input) {
    let requests = 0
    const quiet = async (): Promise<void> => {
      for (let seen = -1; seen !== requests && requests < REQUESTS_MAX; await sleep(QUIET_MS)) seen = requests
    }
    const replies = { [NAMES[(input[0] ?? 0) % NAMES.length]!]: input.subarray(1) }
    const options = { timeoutMs: 1000, ...sasl(input.includes(NONCE) ? 'SCRAM-SHA-256' : 'PLAIN') }
    return withServer(kafkaServer({ replies, onRequest: () => requests++ }), (port) =>
      runConnector(port, options, quiet),
    )
  },
}
