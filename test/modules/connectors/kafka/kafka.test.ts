/** The Kafka connector against a real Kafka. All these tests share one Kafka process, because its start is expensive. */
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Admin, Producer } from '@platformatic/kafka'
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { type Clock, seededRandom, systemClock } from '../../../../src/base/time/clock.ts'
import type { ConnectorDriver, InboundMessage } from '../../../../src/connectors/contract.ts'
import { kafkaDriver } from '../../../../src/connectors/kafka/driver.ts'
import { startRunner } from '../../../../src/connectors/runner/index.ts'
import { type BrokerConfig, type ReceivedMessage, startBroker } from '../../../../src/index.ts'
import { decodeForwarded, encodeForwarded } from '../../../../src/mqtt/codec/index.ts'
import { kcat, readRecords } from '../../../support/kafka/kcat.ts'
import { KAFKA_USER, KafkaServer, skipsKafka } from '../../../support/kafka/server.ts'
import { until } from '../../../support/wait.ts'
import { Authority, type Pem } from '../../mqtt/listener/harness.ts'
import { ManualClock } from '../../plugin/helpers.ts'
import { FakeQueues, messageOf } from '../runner/rig.ts'
import { ACCEPTED_MS, kafkaConnector, outbound } from './fixtures.ts'

const START_MS_MAX = 180_000

let kafka: KafkaServer
let admin: Admin
let authority: Authority
let clientPem: Pem

function contextOf(options: object, name?: string) {
  const connector = kafkaConnector({ brokers: [kafka.address], ...options }, name)
  return { connector, clusterId: 'c', clock: systemClock, logger: silentLogger, signal: new AbortController().signal }
}

/** Opens the driver. `acknowledge` decides when FlockMQ's acknowledgement of an inbound message arrives. */
async function open(
  options: object,
  name?: string,
  acknowledge = async (_message: InboundMessage) => {},
  clock: Clock = systemClock,
) {
  const received: InboundMessage[] = []
  const failures: string[] = []
  const rejected: string[] = []
  const refusals: (string | null)[] = []
  const connection = await kafkaDriver.open({
    ...contextOf(options, name),
    clock,
    partition: 0,
    discard: () => {},
    receive: (message) => {
      received.push(message)
      return acknowledge(message)
    },
    reject: async (_message, reason) => void rejected.push(reason),
    lost: (error) => failures.push(error.message),
    warn: () => {},
    refused: (problem) => void refusals.push(problem),
  })
  onTestFinished(() => connection.close())
  const payloads = (): string[] => received.map(({ payload }) => Buffer.from(payload).toString())
  return { connection, received, failures, rejected, refusals, payloads }
}

async function createTopic(topic: string, partitions: number, configs: Record<string, string> = {}): Promise<void> {
  const entries = Object.entries(configs).map(([name, value]) => ({ name, value }))
  await admin.createTopics({ topics: [topic], partitions, replicas: 1, configs: entries })
  await until(() => kcat(kafka.address, ['-Q', '-t', `${topic}:${partitions - 1}:-1`]))
}

/** Writes one record per line, each as `key:value`. */
function produce(topic: string, lines: readonly string[], ...flags: string[]): Promise<Buffer> {
  return kcat(kafka.address, ['-P', '-t', topic, '-K:', ...flags], `${lines.join('\n')}\n`)
}

async function committedOffsets(groupId: string): Promise<number> {
  const [group] = await admin.listConsumerGroupOffsets({ groups: [groupId] })
  const partitions = group!.topics.flatMap((topic) => topic.partitions)
  return partitions.length === 0
    ? -1
    : partitions.reduce((sum, { committedOffset }) => sum + Number(committedOffset), 0)
}

/** Starts a TCP server that is not Kafka, and returns its address. */
async function impostor(serve: (socket: Socket) => void): Promise<string> {
  const server = createServer((socket) => serve(socket.on('error', () => {}).resume())).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => void server.close())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

const numbers = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

describe.skipIf(skipsKafka())('the Kafka connector', () => {
  beforeAll(async () => {
    authority = new Authority()
    clientPem = authority.issue('client', '/CN=flockmq')
    const server = authority.issue('server', '/CN=localhost')
    const text = (path: string): string => readFileSync(path, 'utf8')
    kafka = await KafkaServer.start({
      tls: { cert: text(server.cert), key: text(server.key), ca: text(authority.ca.cert) },
      // This Kafka is never restarted. A pause must not fence it, because a fenced broker cannot create topics.
      properties: { 'broker.session.timeout.ms': 600_000 },
    })
    admin = new Admin({ clientId: 'test', bootstrapBrokers: [kafka.address], retries: 20, retryDelay: 100 })
  }, START_MS_MAX)

  afterAll(async () => {
    await admin?.close()
    await kafka?.close()
    authority?.remove()
  })

  describe('outbound', () => {
    test('renders topic, key and headers, and keeps a binary payload and the time', async () => {
      const headers = ['client: {clientId}', 'qos: {qos}']
      const { connection } = await open({
        out: [{ filter: 's/#', topic: 'site-{topic[1]}', key: '{topic[2]}', headers }],
      })
      const payload = Buffer.from([0, 255, 128, 10])
      const userProperties = [
        ['a', '1'],
        ['a', '2'],
        ['client', 'forged'],
      ] as const
      const sent = outbound('s/north/t1', payload, { properties: encodeForwarded({ userProperties }) })
      expect(await connection.send([sent])).toEqual([null])
      const output = await kcat(kafka.address, ['-C', '-t', 'site-north', '-c1', '-q', '-f', '%k|%h|%T|%s'])
      expect(output).toEqual(Buffer.concat([Buffer.from(`t1|a=1,a=2,client=device-1,qos=1|${ACCEPTED_MS}|`), payload]))
    })

    test("chooses the partitions that Java's producer would", async () => {
      await Promise.all([createTopic('ours', 7), createTopic('theirs', 7)])
      // The keys are distinct. Their lengths leave every remainder of the hash function's 4-byte blocks.
      const keys = numbers(200).map(
        (index) => `${index}${'abcdefghijklmnopqrstuvw'.slice(index % 23)}${'é'.repeat(index % 5)}`,
      )
      const { connection } = await open({ out: [{ filter: '#', topic: 'ours' }] })
      await connection.send(keys.map((key) => outbound(key, 'x')))
      await produce(
        'theirs',
        keys.map((key) => `${key}:x`),
        '-X',
        'partitioner=murmur2',
      )
      const partitions = async (topic: string) =>
        new Map((await readRecords(kafka.address, topic)).map(({ key, partition }) => [key, partition]))
      const ours = await partitions('ours')
      expect(ours.size).toBe(keys.length)
      expect(ours).toEqual(await partitions('theirs'))
    })

    test.each(['none', 'gzip', 'snappy', 'lz4'])(
      'keeps the order per topic without a key, compression %s',
      async (compression) => {
        const topic = `order-${compression}`
        const { connection } = await open({ compression, out: [{ filter: '#', topic, key: 'none' }] })
        const sent = numbers(2000).map((index) => `${index % 10}:${index}`)
        for (const half of [sent.slice(0, 1000), sent.slice(1000)]) {
          await connection.send(half.map((text) => outbound(`t/${text[0]}`, text)))
        }
        const records = await readRecords(kafka.address, topic)
        expect(new Set(records.map(({ key }) => key))).toEqual(new Set([null]))
        const byTopic = (a: string, b: string): number => a[0]!.localeCompare(b[0]!)
        expect(records.map(({ payload }) => payload!).sort(byTopic)).toEqual(sent.sort(byTopic))
      },
    )

    test('rejects oversized records, and delivers the rest of the batch in order', async () => {
      await createTopic('small', 1, { 'max.message.bytes': '2000' })
      const { connection } = await open({ recordBytesMax: 10_000, out: [{ filter: '#', topic: 'small' }] })
      const fitting = numbers(40).map((index) => String(index).padEnd(200))
      const payloads = [...fitting.slice(0, 20), 'x'.repeat(3000), 'x'.repeat(20_000), ...fitting.slice(20)]
      const results = await connection.send(payloads.map((payload) => outbound('t', payload)))
      expect(results.splice(20, 2)).toEqual([
        { rejected: expect.stringContaining('topic small: MESSAGE_TOO_LARGE'), isRefusal: true },
        { rejected: expect.stringContaining('exceeds recordBytesMax (10000)') },
      ])
      expect(results).toEqual(fitting.map(() => null))
      expect((await readRecords(kafka.address, 'small')).map(({ payload }) => payload)).toEqual(fitting)
    })

    test('rejects what a client sent to an invalid, internal or missing topic, or without a required key', async () => {
      await createTopic('compacted', 1, { 'cleanup.policy': 'compact' })
      const { connection } = await open({
        createTopics: false,
        out: [{ filter: '#', topic: '{topic[0]}', key: '{topic[1]}' }],
      })
      const topics = ['compacted/a', 'no way/a', 'missing/a', 'compacted', '__cluster_metadata/a', 'compacted/b']
      expect(await connection.send(topics.map((topic) => outbound(topic, 'x')))).toEqual([
        null,
        { rejected: expect.stringContaining('Invalid Kafka topic "no way"') },
        { rejected: expect.stringContaining('UNKNOWN_TOPIC_OR_PARTITION'), isRefusal: true },
        {
          rejected: expect.stringContaining('INVALID_RECORD'),
          detail: expect.stringContaining('key'),
          isRefusal: true,
        },
        { rejected: expect.stringContaining('__cluster_metadata') },
        null,
      ])
      expect((await readRecords(kafka.address, 'compacted')).map(({ key }) => key)).toEqual(['a', 'b'])
    })

    test('writes each message once under a producer_byte_rate that outlasts timeoutMs', async () => {
      // The messages of the fake queue are dated 1970, so Kafka's default retention would delete them.
      await createTopic('quota', 1, { 'retention.ms': '-1' })
      const entities = [{ entityType: 'client-id', entityName: 'flockmq-quota' }]
      await admin.alterClientQuotas({
        entries: [{ entities, ops: [{ key: 'producer_byte_rate', value: 4000, remove: false }] }],
      })
      const components = [{ entityType: 'client-id', matchType: 0, match: 'flockmq-quota' } as const]
      await until(async () => expect(await admin.describeClientQuotas({ components })).toHaveLength(1))
      const queues = new FakeQueues()
      const parts = { clusterId: 'c', clock: systemClock, random: seededRandom(1), logger: silentLogger }
      const { connector } = contextOf({ timeoutMs: 10_000, out: [{ filter: '#', topic: 'quota' }] }, 'quota')
      const runner = startRunner(
        { ...parts, queues, loadDriver: async () => kafkaDriver as ConnectorDriver },
        connector,
        0,
      )
      onTestFinished(() => runner.stop())
      const payloads = numbers(300).map((index) => String(index).padEnd(500, '.'))
      for (const part of [payloads.slice(0, 250), payloads.slice(250)]) {
        queues.add(...part.map((payload) => messageOf('t', payload)))
        await until(() => expect(queues.acknowledged).toBe(queues.messages.length))
      }
      expect(runner.status()).toMatchObject({ retries: 0, lastError: { message: expect.stringContaining('quota') } })
      const stored = await kcat(kafka.address, ['-C', '-t', 'quota', '-e', '-q'])
      expect(String(stored).trimEnd().split('\n')).toEqual(payloads)
    })

    test('keeps the messages for a topic of the definition until it exists', async () => {
      const options = { createTopics: false, out: [{ filter: '#', topic: 'later' }] }
      await expect(kafkaDriver.test(contextOf(options))).rejects.toThrow('topic later: UNKNOWN_TOPIC_OR_PARTITION')
      await kafkaDriver.test(contextOf({ ...options, createTopics: true }))
      const { connection } = await open(options)
      await expect(connection.send([outbound('t', 'x')])).rejects.toThrow('topic later: UNKNOWN_TOPIC_OR_PARTITION')
      await createTopic('later', 1)
      expect(await connection.send([outbound('t', 'x')])).toEqual([null])
    })
  })

  describe('inbound', () => {
    test('commits an offset only after the acknowledgement, and continues from it', async () => {
      await createTopic('commands', 1)
      await produce('commands', ['d1:one'], '-H', 'site=north')
      const options = { in: [{ topic: 'commands', mqttTopic: 'cmd/{header[site]}/{key}', retain: true }] }
      const unacknowledged = new Promise<void>(() => {})
      const first = await open(options, 'commit', ({ topic }) =>
        topic.endsWith('d1') ? Promise.resolve() : unacknowledged,
      )
      await until(async () => expect(await committedOffsets('flockmq.default.commit')).toBe(1))
      expect(first.received).toMatchObject([{ topic: 'cmd/north/d1', qos: 1, retain: true }])
      expect(decodeForwarded(first.received[0]!.properties).userProperties).toContainEqual(['site', 'north'])

      await produce('commands', ['d2:two'])
      await until(async () => expect(await first.payloads()).toEqual(['one', 'two']))
      first.connection.close()
      expect(await committedOffsets('flockmq.default.commit')).toBe(1)
      const second = await open(options, 'commit')
      await until(async () => expect(await committedOffsets('flockmq.default.commit')).toBe(2))
      expect(second.payloads()).toEqual(['two'])
      expect([...first.failures, ...second.failures]).toEqual([])
    })

    test('bounds the unacknowledged messages', async () => {
      await createTopic('flood', 1)
      const values = numbers(5000).map(String)
      await produce(
        'flood',
        values.map((value) => `k:${value}`),
      )
      let pending = 0
      let pendingMax = 0
      const { payloads } = await open({ in: [{ topic: 'flood' }] }, 'flood', async () => {
        pendingMax = Math.max(pendingMax, ++pending)
        await new Promise((resolve) => setTimeout(resolve, 20))
        pending--
      })
      await until(async () => expect(await committedOffsets('flockmq.default.flood')).toBe(values.length))
      expect(payloads()).toEqual(values)
      expect(pendingMax).toBeLessThanOrEqual(1000)
    })

    test("reads batches that Kafka's Java code has compressed", async () => {
      const topics = ['gzip', 'snappy', 'lz4']
      const lines = numbers(50).map((index) => `k:${String(index).padEnd(2000, 'x')}`)
      await Promise.all(
        topics.map((topic) => createTopic(topic, 1, { 'compression.type': topic }).then(() => produce(topic, lines))),
      )
      const { payloads, failures } = await open({ in: topics.map((topic) => ({ topic })) }, 'codecs')
      await until(() => expect(payloads().length + failures.length).toBeGreaterThan(0))
      expect(failures).toEqual([])
      await until(() =>
        expect(payloads().sort()).toEqual(topics.flatMap(() => lines.map((line) => line.slice(2))).sort()),
      )
    })

    test('skips aborted transactions', async () => {
      await createTopic('ledger', 1)
      const options = { clientId: 'test', bootstrapBrokers: [kafka.address], retries: 100, retryDelay: 50 }
      const producer = new Producer({ ...options, idempotent: true, transactionalId: 'test' })
      onTestFinished(() => producer.close())
      for (const value of ['aborted 1', 'committed 1', 'aborted 2', 'committed 2']) {
        const transaction = await producer.beginTransaction()
        await transaction.send({ messages: [{ topic: 'ledger', value: Buffer.from(value) }] })
        await (value.startsWith('aborted') ? transaction.abort() : transaction.commit())
      }
      const { payloads } = await open({ in: [{ topic: 'ledger' }] }, 'ledger')
      await until(async () => expect(await committedOffsets('flockmq.default.ledger')).toBe(8))
      expect(payloads()).toEqual(['committed 1', 'committed 2'])
    })

    test('members of one group that read different topics get all their records, also of new partitions', async () => {
      const topics = ['left', 'right']
      // The members check for new partitions every second instead of every minute.
      const after: Clock['after'] = (delayMs, run) => systemClock.after(delayMs === 60_000 ? 1000 : delayMs, run)
      const clock: Clock = Object.create(systemClock, { after: { value: after } })
      const members: Awaited<ReturnType<typeof open>>[] = []
      for (const topic of topics) {
        await createTopic(topic, 3)
        members.push(await open({ groupId: 'mixed', in: [{ topic }] }, topic, undefined, clock))
        await until(async () => {
          const group = (await admin.describeGroups({ groups: ['mixed'] })).get('mixed')
          expect([group?.state, group?.members.size]).toEqual(['Stable', members.length])
        })
      }
      const counts = () => members.map(({ payloads }) => new Set(payloads()).size)
      for (const topic of topics)
        await produce(
          topic,
          numbers(100).map((index) => `${index}:${index}`),
        )
      await until(() => expect(counts()).toEqual([100, 100]))

      // The second member does not lead the group.
      await admin.createPartitions({ topics: [{ name: 'right', count: 4, assignments: null }] })
      await until(() => produce('right', ['k:new'], '-p', '3'))
      await until(() => expect(counts()).toEqual([100, 101]))
      expect(members.flatMap(({ failures }) => failures)).toEqual([])
    })

    test('reads its other topics while one is missing, and that one once it exists', async () => {
      await createTopic('early', 1)
      await produce('early', ['k:early'])
      const options = { createTopics: false, retry: { delayMsMax: 500 } }
      await expect(open({ ...options, in: [{ topic: 'late' }] })).rejects.toThrow('late: UNKNOWN_TOPIC_OR_PARTITION')
      const { payloads, refusals, failures } = await open(
        { ...options, in: [{ topic: 'late' }, { topic: 'early' }] },
        'two',
      )
      await until(() => expect(payloads()).toEqual(['early']))
      expect(refusals[0]).toBe('Cannot use Kafka topic late: UNKNOWN_TOPIC_OR_PARTITION')
      await createTopic('late', 1)
      await produce('late', ['k:late'])
      await until(() => expect(payloads()).toContain('late'))
      expect(refusals.at(-1)).toBeNull()
      expect(failures).toEqual([])
    })

    test('shares the partitions between members, from the latest offset, and takes them back', async () => {
      await createTopic('shared', 2)
      await produce('shared', ['k:old'])
      const options = { startFrom: 'latest', groupId: 'pair', in: [{ topic: 'shared' }] }
      const members = [await open(options), await open(options)] as const
      const stateAndSize = async () => {
        const group = (await admin.describeGroups({ groups: ['pair'] })).get('pair')
        return [group?.state, group?.members.size]
      }
      await until(async () => expect(await stateAndSize()).toEqual(['Stable', 2]))
      const offsets = async () => (await admin.listConsumerGroupOffsets({ groups: ['pair'] }))[0]?.topics[0]?.partitions
      await until(async () => expect(await offsets()).toHaveLength(2))
      const toBoth = (value: string) =>
        Promise.all(['0', '1'].map((index) => produce('shared', [`k:${value}`], '-p', index)))
      await toBoth('both')
      await until(async () => expect(await committedOffsets('pair')).toBe(3))
      expect(members.map(({ payloads }) => payloads())).toEqual([['both'], ['both']])

      members[0].connection.close()
      await toBoth('alone')
      await until(async () => expect(await members[1].payloads()).toEqual(['both', 'alone', 'alone']))
      expect(members.flatMap(({ failures }) => failures)).toEqual([])
    })

    test.each([
      ['earliest', ['3', '4']],
      ['latest', ['4']],
    ])('continues at the %s record when Kafka has deleted the next one', async (startFrom, expected) => {
      const topic = `trimmed-${startFrom}`
      const committed = () => committedOffsets(`flockmq.default.${topic}`)
      await createTopic(topic, 1)
      await produce(topic, ['k:0'])
      const first = await open({ in: [{ topic }] }, topic)
      await until(async () => expect(await committed()).toBe(1))
      first.connection.close()
      await produce(topic, ['k:1', 'k:2', 'k:3'])
      await admin.deleteRecords({ topics: [{ name: topic, partitions: [{ partition: 0, offset: 3n }] }] })
      const second = await open({ startFrom, in: [{ topic }] }, topic)
      await until(async () => expect(await committed()).toBe(4))
      await produce(topic, ['k:4'])
      await until(async () => expect(await committed()).toBe(5))
      expect(second.payloads()).toEqual(expected)
    })

    test('reads a batch above the fetch size, and passes those above the limit', async () => {
      await createTopic('huge', 1, { 'max.message.bytes': '80000000' })
      const directory = mkdtempSync(join(tmpdir(), 'flockmq-huge-'))
      onTestFinished(() => rmSync(directory, { recursive: true }))
      const file = join(directory, 'value')
      const write = (bytes: number, ...flags: string[]) => {
        writeFileSync(file, Buffer.alloc(bytes, 'x'))
        return kcat(kafka.address, ['-P', '-t', 'huge', '-X', 'message.max.bytes=80000000', ...flags, file])
      }
      await write(3_000_000)
      await write(70_000_000)
      await write(70_000_000, '-z', 'gzip')
      await write(1)
      const { received, rejected, failures } = await open({ in: [{ topic: 'huge' }] }, 'huge')
      await until(async () => expect(await committedOffsets('flockmq.default.huge')).toBe(4))
      expect(received.map(({ payload }) => payload.length)).toEqual([3_000_000, 1])
      expect(rejected).toEqual([
        expect.stringMatching(/offsets 1 to 1 in partition 0 of Kafka topic huge: it has 700\d+ bytes, and the limit/),
        expect.stringMatching(/offsets 2 to 2 .* more than 67108864 bytes after decompression/),
      ])
      expect(failures).toEqual([])
    })
  })

  describe('security', () => {
    const out = [{ filter: '#', topic: 'secured' }]
    const trusting = () => ({ enabled: true, ca: authority.ca.cert })

    test('TLS with a client certificate', async () => {
      const { connection } = await open({ brokers: [kafka.tlsAddress], tls: { ...trusting(), ...clientPem }, out })
      expect(await connection.send([outbound('t', 'x')])).toEqual([null])
    })

    test.each(['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512'])('SASL %s', async (mechanism) => {
      const options = { brokers: [kafka.saslAddress], tls: trusting(), out }
      const { connection } = await open({ ...options, sasl: { mechanism, ...KAFKA_USER } })
      expect(await connection.send([outbound('t', 'x')])).toEqual([null])
      const sasl = { mechanism, username: KAFKA_USER.username, password: 'wrong-secret' }
      const error = await kafkaDriver.test(contextOf({ ...options, sasl })).catch((error) => error)
      expect(error.message).toContain('SASL_AUTHENTICATION_FAILED')
      expect(error.message).not.toContain('wrong-secret')
    })

    test('names the cause of a failed handshake', async () => {
      const check = (options: object) => kafkaDriver.test(contextOf({ out, ...options }))
      const brokers = [kafka.saslAddress]
      await expect(check({ brokers, tls: { enabled: true } })).rejects.toThrow(/certificate/)
      await expect(check({ brokers, tls: { ...trusting(), serverName: 'other.test' } })).rejects.toThrow(/altnames/)
      await expect(check({ brokers, tls: trusting() })).rejects.toThrow('check the tls and sasl options')
      await expect(check({ brokers })).rejects.toThrow('check the tls and sasl options')
      await expect(check({ tls: trusting() })).rejects.toThrow(/TLS/)
    })
  })

  describe('through a broker', () => {
    async function brokerWith(connectors: NonNullable<BrokerConfig['connectors']>) {
      const broker = await startBroker({ store: { engine: 'memory' }, log: { level: 'error' }, connectors })
      onTestFinished(() => broker.stop())
      const collect = async (filter: string): Promise<ReceivedMessage[]> => {
        const messages: ReceivedMessage[] = []
        await broker.subscribe(filter, (message) => messages.push(message))
        return messages
      }
      return { broker, collect }
    }
    const values = async (topic: string) => (await readRecords(kafka.address, topic)).map(({ payload }) => payload!)

    test('messages and client events form one feed of JSON records', async () => {
      await createTopic('feed', 1)
      const { broker } = await brokerWith({
        lake: {
          type: 'kafka',
          brokers: [kafka.address],
          out: [{ filter: 'sensors/#', topic: 'feed', key: '{clientId}', format: 'json' }],
          events: { types: ['client.*'], topic: 'feed' },
        },
      })
      const device = await connectAsync(broker.url, { clientId: 'd1', reconnectPeriod: 0 })
      await device.subscribeAsync('commands/d1')
      await device.publishAsync('sensors/"d1"', '21.5', { qos: 1 })
      await device.unsubscribeAsync('commands/d1')
      await device.endAsync()
      await until(async () => expect(await values('feed')).toHaveLength(5))
      const records = await readRecords(kafka.address, 'feed')
      expect(new Set(records.map(({ key }) => key))).toEqual(new Set(['d1']))
      const feed = records.map(({ payload }) => JSON.parse(payload!))
      expect(feed.find(({ type }) => type === 'message')).toMatchObject({ topic: 'sensors/"d1"', payload: '21.5' })
      expect(feed.map(({ type }) => type).filter((type) => type !== 'message')).toEqual([
        'client.connected',
        'subscribe.acknowledged',
        'unsubscribe.acknowledged',
        'client.disconnected',
      ])
    })

    test('what either side will never take is a dead letter, and blocks nothing', async () => {
      await Promise.all([createTopic('up-a', 1, { 'max.message.bytes': '2000' }), createTopic('down', 1)])
      const { broker, collect } = await brokerWith({
        letters: {
          type: 'kafka',
          brokers: [kafka.address],
          out: [{ filter: 'up/+', topic: 'up-{topic[1]}' }],
          in: [{ topic: 'down', mqttTopic: 'down/{key}' }],
        },
      })
      const [letters, inbound] = await Promise.all([collect('$dead-letter/letters'), collect('down/#')])
      await broker.publish('up/a', 'x'.repeat(3000), { qos: 1 })
      await broker.publish('up/ä', 'invalid topic', { qos: 1 })
      await broker.publish('up/a', 'fits', { qos: 1 })
      await until(async () => expect(await values('up-a')).toEqual(['fits']))
      await produce('down', ['#:wildcard', 'd\t:control', 'd1:valid'])
      await produce('down', ['d2:looping'], ...numbers(8).flatMap((hop) => ['-H', `flockmq-origin=${hop}`]))
      await until(async () => expect(await committedOffsets('flockmq.default.letters')).toBe(4))
      expect(inbound.map(({ topic, payload }) => `${topic} ${payload}`)).toEqual(['down/d1 valid'])
      await until(() =>
        expect(letters.map(({ userProperties }) => userProperties?.['dead-letter-reason'])).toEqual([
          expect.stringContaining('MESSAGE_TOO_LARGE'),
          expect.stringContaining('Invalid Kafka topic "up-ä"'),
          expect.stringMatching(/topic/i),
          expect.stringMatching(/topic/i),
          expect.stringContaining('crossed 8 bridges'),
        ]),
      )
    })

    test('no acknowledged message is lost while Kafka hangs', async () => {
      await createTopic('outage', 1)
      const timeoutMs = 1000
      const out = [{ filter: '#', topic: 'outage' }]
      const retry = { delayMsMin: 50, delayMsMax: 200 }
      const { broker } = await brokerWith({ lake: { type: 'kafka', brokers: [kafka.address], timeoutMs, retry, out } })
      const sent = numbers(3000).map(String)
      const publish = (part: string[]) => Promise.all(part.map((payload) => broker.publish('t', payload, { qos: 1 })))
      await publish(sent.slice(0, 100))
      await until(async () => expect(await values('outage')).not.toEqual([]))
      kafka.pause()
      onTestFinished(() => kafka.resume())
      for (let at = 100; at < sent.length; at += 100) await publish(sent.slice(at, at + 100))
      const shown = async () => (await fetch(`${broker.addresses.api}/api/v1/tenants/default/connectors/lake`)).text()
      await until(async () => expect(await shown()).toContain(`${timeoutMs} ms`))
      kafka.resume()
      await until(async () => expect([...new Set(await values('outage'))]).toEqual(sent))
    })
  })

  describe('failures', () => {
    const out = [{ filter: '#', topic: 'failures' }]

    test('a hung bootstrap broker does not delay the others', async () => {
      const { connection } = await open({ brokers: [await impostor(() => {}), kafka.address], timeoutMs: 600_000, out })
      expect(await connection.send([outbound('t', 'x')])).toEqual([null])
    })

    test('a response that is not Kafka is an error', async () => {
      const address = await impostor((socket) => socket.write(Buffer.from([255, 255, 255, 255, 255])))
      await expect(open({ brokers: [address], out })).rejects.toThrow(`Invalid Kafka response from ${address}`)
    })

    test('a hung Kafka fails opening, sending and reading at the timeout', async () => {
      await createTopic('hung', 1)
      // The timeouts run on a manual clock that advances only while Kafka hangs. Shorter delays run in real time.
      const timeoutMs = 120_000
      const timeouts = new ManualClock()
      const after: Clock['after'] = (ms, callback) => (ms < timeoutMs ? systemClock : timeouts).after(ms, callback)
      const options = { timeoutMs, out: [{ filter: '#', topic: 'hung' }], in: [{ topic: 'hung' }] }
      const openAs = (name: string) => open(options, name, undefined, { ...systemClock, after })
      const { connection, payloads, failures } = await openAs('hung')
      await connection.send([outbound('t', 'before')])
      await until(async () => expect(await payloads()).toEqual(['before']))
      await until(async () => expect(await committedOffsets('flockmq.default.hung')).toBe(1))
      kafka.pause()
      onTestFinished(() => kafka.resume())
      const advancing = setInterval(() => timeouts.advance(timeoutMs), 250)
      onTestFinished(() => clearInterval(advancing))
      const cause = `no response in ${timeoutMs} ms`
      await Promise.all([
        expect(connection.send([outbound('t', 'during')])).rejects.toThrow(new RegExp(`Produce request .* ${cause}`)),
        expect(openAs('late')).rejects.toThrow(cause),
        until(() => expect(failures).toEqual([expect.stringContaining(cause)])),
      ])
      const pending = connection.send([outbound('t', 'closed')])
      connection.close()
      await expect(pending).rejects.toThrow('was closed')
    })
  })
})
