/** The outbound side of the Kafka connector, with the real runner, against fake brokers that fail. */
import { describe, expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { type Clock, seededRandom } from '../../../../src/base/time/clock.ts'
import type { ConnectorDriver } from '../../../../src/connectors/contract.ts'
import { kafkaDriver } from '../../../../src/connectors/kafka/driver.ts'
import { startRunner } from '../../../../src/connectors/runner/index.ts'
import type { Message } from '../../../../src/domain/message.ts'
import { decodeForwarded, encodeForwarded } from '../../../../src/mqtt/codec/index.ts'
import { API, FakeKafka } from '../../../support/kafka/fake.ts'
import { until } from '../../../support/wait.ts'
import { ManualClock } from '../../plugin/helpers.ts'
import { FakeQueues, messageOf } from '../runner/rig.ts'
import { kafkaConnector } from './fixtures.ts'

const BY_FIRST_LEVEL = { createTopics: false, out: [{ filter: '#', topic: '{topic[0]}' }] }
const TICK_MS = 10

/**
 * Returns a clock that advances by one tick per timer callback. A stall of this process counts as a single tick, so it
 * cannot time out a write that the fake Kafka has stored, which would repeat the records.
 */
function tickingClock(): Clock {
  const clock = new ManualClock()
  const timer = setInterval(() => clock.advance(TICK_MS), TICK_MS)
  onTestFinished(() => clearInterval(timer))
  return clock
}

function run(kafka: FakeKafka, options: object, clock = tickingClock()) {
  const queues = new FakeQueues()
  const retry = { delayMsMin: 10, delayMsMax: 20 }
  const runner = startRunner(
    {
      queues,
      loadDriver: async () => kafkaDriver as ConnectorDriver,
      clusterId: 'c',
      clock,
      random: seededRandom(1),
      logger: silentLogger,
    },
    kafkaConnector({ brokers: [kafka.address], retry, ...options }),
    0,
  )
  onTestFinished(() => runner.stop())
  const drained = () => until(() => expect(queues.acknowledged).toBe(queues.messages.length))
  return {
    queues,
    runner,
    drained,
    retried: (times: number) => until(() => expect(runner.status().retries).toBeGreaterThanOrEqual(times)),
    deliver: (...messages: Message[]) => {
      queues.add(...messages)
      return drained()
    },
    reasons: () =>
      queues.published.map(({ properties }) =>
        new Map(decodeForwarded(properties).userProperties).get('dead-letter-reason'),
      ),
  }
}

const numbers = (count: number): string[] => Array.from({ length: count }, (_, index) => String(index))
const spread = (count: number): Message[] => numbers(count).map((index) => messageOf(`t/${index}`, index))

test('nothing is sent while Kafka throttles, even for longer than timeoutMs', async () => {
  const kafka = await FakeKafka.start(1, { t: [0] })
  const clock = new ManualClock()
  const { queues, runner, deliver, drained } = run(kafka, { ...BY_FIRST_LEVEL, timeoutMs: 3000 }, clock)
  kafka.throttleTimeMs = 100_000
  await deliver(messageOf('t/a', 'first'))
  const requestedMs: number[] = []
  kafka.intercept = () => requestedMs.push(clock.monotonic()) < 0
  const untilMs = clock.monotonic() + 100_000
  // The topic's metadata expires meanwhile, and its request would wait behind the quota too.
  queues.add(messageOf('t/a', 'second'))
  while (clock.monotonic() < untilMs) {
    await new Promise(setImmediate)
    clock.advance(500)
  }
  await drained()
  expect(Math.min(...requestedMs)).toBe(untilMs)
  expect(kafka.values('t')).toEqual(['first', 'second'])
  expect(runner.status()).toMatchObject({ retries: 0, lastError: { message: expect.stringContaining('quota') } })
})

test('a missing topic of an "in" rule does not stop the "out" rules', async () => {
  const kafka = await FakeKafka.start(1, { t: [0] })
  const { runner, deliver } = run(kafka, { ...BY_FIRST_LEVEL, in: [{ topic: 'gone' }] })
  await deliver(messageOf('t/a', 'up'))
  expect(kafka.values('t')).toEqual(['up'])
  const lastError = { message: 'Cannot use Kafka topic gone: UNKNOWN_TOPIC_OR_PARTITION' }
  expect(runner.status()).toMatchObject({ state: 'connected', retries: 0, lastError })
})

describe('a failing partition does not repeat the records of the others', () => {
  test.each<[string, (kafka: FakeKafka) => void]>([
    [
      'too few replicas',
      (kafka) => (kafka.refuse = ({ partition }) => (partition === 1 ? 'NOT_ENOUGH_REPLICAS' : null)),
    ],
    ['no leader', (kafka) => kafka.leaders.set('t', [0, -1, 0, 2])],
    [
      'a leader that closes the connection',
      (kafka) => (kafka.intercept = ({ broker }, socket) => broker === 1 && Boolean(socket.destroy())),
    ],
    ['a leader that hangs', (kafka) => (kafka.intercept = ({ broker }) => broker === 1)],
  ])('%s', async (_name, breakPartition) => {
    const kafka = await FakeKafka.start(3, { t: [0, 1, 0, 2] })
    breakPartition(kafka)
    const { queues, retried, drained, reasons } = run(kafka, { ...BY_FIRST_LEVEL, timeoutMs: 1500 })
    queues.add(...spread(40))
    await retried(2)
    expect(new Set(kafka.stored.map(({ partition }) => partition))).toEqual(new Set([0, 2, 3]))
    Object.assign(kafka, { refuse: () => null, intercept: () => false }).leaders.set('t', [0, 1, 0, 2])
    await drained()
    expect(kafka.values('t').sort()).toEqual(numbers(40).sort())
    expect(reasons()).toEqual([])
  })

  test('even if a message has a record for both', async () => {
    const kafka = await FakeKafka.start(1, { healthy: [0] })
    const out = ['healthy', 'missing'].map((topic) => ({ filter: '#', topic }))
    const { queues, runner, retried, drained } = run(kafka, { createTopics: false, out })
    queues.add(...spread(5))
    await retried(3)
    expect(runner.status().lastError?.message).toContain('topic missing: UNKNOWN_TOPIC_OR_PARTITION')
    kafka.leaders.set('missing', [0])
    await drained()
    expect([kafka.values('healthy'), kafka.values('missing')]).toEqual([numbers(5), numbers(5)])
  })
})

describe('stale metadata makes no dead letter', () => {
  test('when leaders move, and the response names the new ones', async () => {
    const kafka = await FakeKafka.start(2, { t: [0, 0, 0, 0] })
    const { deliver, runner } = run(kafka, BY_FIRST_LEVEL)
    await deliver(messageOf('t/first', 'first'))
    kafka.leaders.set('t', [1, 0, 1, 0])
    await deliver(...spread(40))
    expect(kafka.values('t').sort()).toEqual([...numbers(40), 'first'].sort())
    expect(runner.status()).toMatchObject({ deadLetters: 0, retries: 0 })
  })

  test('when a leader does not know its partition yet', async () => {
    const kafka = await FakeKafka.start(1, { t: [0] })
    let refusals = 3
    kafka.refuse = () => (refusals-- > 0 ? 'UNKNOWN_TOPIC_OR_PARTITION' : null)
    await run(kafka, BY_FIRST_LEVEL).deliver(...spread(5))
    expect(kafka.values('t')).toEqual(numbers(5))
  })

  test('when the bootstrap broker does not know the topic yet', async () => {
    const kafka = await FakeKafka.start(3, { t: [2] })
    kafka.hide = (_topic, broker) => (broker === 0 ? 'UNKNOWN_TOPIC_OR_PARTITION' : null)
    await run(kafka, BY_FIRST_LEVEL).deliver(...spread(5))
    expect(kafka.values('t')).toEqual(numbers(5))
  })

  test('when the topic is deleted and created again', async () => {
    const kafka = await FakeKafka.start(1, { t: [0, 0, 0] })
    const { deliver } = run(kafka, BY_FIRST_LEVEL)
    await deliver(messageOf('t/first', 'first'))
    kafka.leaders.delete('t')
    let lookups = 0
    kafka.hide = () => {
      if (++lookups === 3) kafka.leaders.set('t', [0])
      return null
    }
    await deliver(...spread(9))
    expect(kafka.values('t').sort()).toEqual([...numbers(9), 'first'])
  })

  test('but a topic that stays deleted does', async () => {
    const kafka = await FakeKafka.start(2, { t: [0], other: [1] })
    const { deliver, reasons } = run(kafka, { ...BY_FIRST_LEVEL, timeoutMs: 1500 })
    await deliver(messageOf('t', 'first'))
    kafka.leaders.delete('t')
    await deliver(messageOf('t', 'lost'), messageOf('other', 'kept'))
    expect(reasons()).toEqual([expect.stringContaining('topic t: UNKNOWN_TOPIC_OR_PARTITION')])
    expect(kafka.values('other')).toEqual(['kept'])
  })
})

describe('one message blocks no other', () => {
  test.each(['INVALID_RECORD', 'INVALID_TIMESTAMP', 'CORRUPT_MESSAGE', 'MESSAGE_TOO_LARGE', 'RECORD_LIST_TOO_LARGE'])(
    'when Kafka refuses its batch with %s, and does not name it',
    async (error) => {
      const kafka = await FakeKafka.start(1, { t: [0] })
      const bad = ['7', '8', '29']
      kafka.refuse = ({ records }) => (records.some(({ value }) => bad.includes(value.toString())) ? error : null)
      const { deliver, reasons } = run(kafka, BY_FIRST_LEVEL)
      await deliver(...spread(30))
      expect(kafka.values('t')).toEqual(numbers(30).filter((value) => !bad.includes(value)))
      expect(reasons()).toEqual(bad.map(() => expect.stringContaining(error)))
    },
  )

  test('when its topic is internal or against a policy, or it exceeds a limit', async () => {
    const kafka = await FakeKafka.start(1, { t: [0] })
    kafka.hide = (topic) => ({ banned: 'POLICY_VIOLATION', t: null })[topic] ?? null
    const out = [{ filter: '#', topic: '{topic[0]}', format: 'json' }]
    const { deliver, reasons } = run(kafka, { recordBytesMax: 500_000, out })
    const properties = encodeForwarded({ userProperties: Array(16_385).fill(['', '']) })
    await deliver(
      messageOf('__transaction_state', 'x'),
      messageOf('banned', 'x'),
      messageOf('t', Buffer.alloc(100_000)),
      messageOf('t', 'x', { properties }),
      messageOf('t', Buffer.alloc(100_000, '\n')),
    )
    expect(reasons()).toEqual([
      expect.stringContaining('internal to Kafka'),
      expect.stringContaining('POLICY_VIOLATION'),
      expect.stringContaining('at least 600000 bytes, which exceeds recordBytesMax'),
      expect.stringContaining('16385 user properties, and the limit is 16384'),
    ])
    expect(kafka.stored).toHaveLength(1)
  })
})

describe('no batch size blocks the connector', () => {
  test('when its many small requests take longer than the timeout', async () => {
    const kafka = await FakeKafka.start(1, { t: [0] })
    kafka.refuse = ({ records }) => (records.length > 1 ? 'MESSAGE_TOO_LARGE' : null)
    kafka.intercept = ({ apiKey }, socket) => {
      if (apiKey === API.produce) setTimeout(() => socket.uncork(), 20, socket.cork())
      return false
    }
    await run(kafka, { ...BY_FIRST_LEVEL, timeoutMs: 1500 }).deliver(...spread(100))
    expect(kafka.values('t')).toEqual(numbers(100))
  })

  test('when headers make the records far larger than the payloads', async () => {
    const kafka = await FakeKafka.start(1, { t: [0] })
    const { queues, drained } = run(kafka, BY_FIRST_LEVEL)
    const sentBeforeLastWrite: number[] = []
    kafka.refuse = () => {
      sentBeforeLastWrite.push(queues.acknowledged)
      return null
    }
    const properties = encodeForwarded({ userProperties: [['a', 'x'.repeat(60_000)]] })
    queues.add(...numbers(100).map((index) => messageOf('t', index, { properties })))
    await drained()
    expect(kafka.values('t')).toEqual(numbers(100))
    expect(sentBeforeLastWrite.at(-1)).toBeGreaterThan(0)
  })

  test('when it has more partitions than one metadata response may have', async () => {
    const topics = numbers(110).map((index) => `t${index}`)
    const kafka = await FakeKafka.start(1, Object.fromEntries(topics.map((topic) => [topic, Array(1000).fill(0)])))
    await run(kafka, BY_FIRST_LEVEL).deliver(...topics.map((topic) => messageOf(topic, 'x')))
    expect(kafka.stored).toHaveLength(topics.length)
  })
})

test("Kafka's own message, which may quote a record, is only in the dead letter", async () => {
  const kafka = await FakeKafka.start(1, { a: [0] })
  kafka.refuse = () => 'INVALID_RECORD'
  kafka.errorMessage = 'bad value 4711'
  const { deliver, reasons, runner } = run(kafka, BY_FIRST_LEVEL)
  await deliver(messageOf('a', '4711'))
  expect(reasons()).toEqual(['Kafka refused a write to topic a: INVALID_RECORD: bad value 4711'])
  expect(runner.status().lastError?.message).toBe('Kafka refused a write to topic a: INVALID_RECORD')
})
