import { expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { type Random, seededRandom } from '../../../../src/base/time/clock.ts'
import { RetryAfterError, type SendResult } from '../../../../src/connectors/contract.ts'
import { startRunner } from '../../../../src/connectors/runner/index.ts'
import { decodeForwarded, encodeForwarded } from '../../../../src/mqtt/codec/index.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { ManualClock, recordingLogger } from '../../plugin/helpers.ts'
import { connectorOf, FakeDriver, FakeQueues, messageOf, settle } from './rig.ts'

/** Makes every retry delay its maximum. */
const NO_JITTER: Random = { float: () => 1, below: () => 0 }

function rig(options: object = {}, random = NO_JITTER) {
  const [clock, logger, queues, driver] = [new ManualClock(), recordingLogger(), new FakeQueues(), new FakeDriver()]
  const parts = { queues, loadDriver: async () => driver, clusterId: 'c', clock, random, logger }
  const runner = startRunner(parts, connectorOf(options), 0)
  /** Advances the clock and returns the driver calls since the last time. */
  const after = async (ms = 0): Promise<string[]> => {
    await settle()
    clock.advance(ms)
    await settle()
    return driver.trace.splice(0)
  }
  const answer = (index = 0, results?: SendResult[]): Promise<string[]> => {
    const [batch] = driver.pending.splice(index, 1)
    batch!.resolve(results ?? batch!.messages.map(() => null))
    return after()
  }
  const add = (count: number, payload = 'x'): void => queues.add(...Array(count).fill(messageOf('t', payload)))
  return { clock, logger, queues, driver, runner, after, answer, add }
}

test('batches are pipelined within the limits, and acknowledged to the queue in order', async () => {
  const { queues, runner, after, answer, add } = rig()
  add(5)
  expect(await after()).toEqual(['open', 'send 1,2', 'send 3,4'])
  expect(await answer(1)).toEqual([])
  expect(queues.acknowledged).toBe(0)
  expect(await answer()).toEqual(['send 5'])
  expect(queues.acknowledged).toBe(4)
  expect(runner.status()).toMatchObject({ state: 'connected', sent: 4, retries: 0, lastError: null })
})

test('a batch stays within the byte limit, and a larger message is sent alone', async () => {
  const { after, add } = rig()
  add(2, 'x'.repeat(1_001))
  expect(await after()).toEqual(['open', 'send 1', 'send 2'])
})

test('after a failure the same batches are sent again, including a later one that was answered', async () => {
  const { driver, runner, after, answer, add } = rig()
  add(1)
  await after()
  add(1)
  await after()
  await answer(1)
  add(1)
  driver.pending[0]!.reject(new Error('reset'))
  expect(await after(499)).toEqual(['close'])
  expect(await after(1)).toEqual(['open', 'send 1', 'send 2'])
  expect(runner.status()).toMatchObject({ state: 'retrying', retries: 1, lastError: { message: 'reset' } })
  expect(await answer()).toEqual(['send 3'])
  expect(runner.status().state).toBe('connected')
})

test('the retry delay doubles up to its cap, and the log is rate limited', async () => {
  const { driver, logger, after } = rig()
  driver.opening = 'refuse'
  await after()
  for (const delayMs of [500, 1_000, 2_000, 4_000, 8_000, 10_000, 10_000, 10_000, 10_000, 10_000]) {
    expect([await after(delayMs - 1), await after(1)]).toEqual([[], ['open']])
  }
  expect(logger.lines.map(({ fields }) => fields.suppressed)).toEqual([undefined, undefined, undefined, 7])
})

test('a hung connection attempt and a hung batch time out', async () => {
  const { driver, runner, after, add } = rig({ timeoutMs: 1_000 })
  driver.opening = 'hang'
  add(1)
  await after(1_000)
  expect(driver.context.signal.aborted).toBe(true)
  expect(runner.status().lastError?.message).toBe('The external system did not accept a connection within 1000 ms')
  driver.opening = 'accept'
  expect([await after(500), await after(999), await after(1)]).toEqual([['open', 'send 1'], [], ['close']])
  expect(runner.status().lastError?.message).toBe('The external system did not acknowledge a batch within 1000 ms')
})

test('a refused inbound rule is shown until it is accepted, or its connection ends', async () => {
  const { driver, runner, after } = rig()
  await after()
  const { refused, lost } = driver.context
  const shown = () => [runner.status().state, runner.status().refusal, runner.status().lastError?.message]
  refused('no a/#')
  expect(shown()).toEqual(['connected', 'no a/#', 'no a/#'])
  refused(null)
  expect(shown()).toEqual(['connected', null, 'no a/#'])
  refused('no b/#')
  lost(new Error('reset'))
  refused('late')
  expect(shown()).toEqual(['retrying', null, 'reset'])
})

test('the delay that the external system asks for is honoured', async () => {
  const { driver, after, add } = rig()
  add(1)
  await after()
  driver.pending[0]!.reject(new RetryAfterError('busy', 60_000))
  expect([await after(59_999), await after(1)]).toEqual([['close'], ['open', 'send 1']])
})

test.each([
  [{ messagesPerSecond: 10 }, 100],
  [{ bytesPerSecond: 20 }, 500],
])('the rate limit %o spaces the batches', async (rate, gapMs) => {
  const { after, add } = rig({ rate })
  add(2, '0123456789')
  expect([await after(), await after(gapMs - 1), await after(1)]).toEqual([['open', 'send 1'], [], ['send 2']])
})

test('a message that expires while it waits for a retry is dropped and counted', async () => {
  const { clock, driver, queues, after, answer } = rig({ retry: { delayMsMin: 2_000 } })
  queues.add(messageOf('t', 'x', { expirySeconds: 1, timestamp: clock.now() * 1024 }), messageOf('t', 'y'))
  expect(await after()).toEqual(['open', 'send 1,2'])
  driver.context.lost(new Error('reset'))
  expect(await after(2_000)).toEqual(['close', 'open', 'send 2'])
  await answer()
  expect(queues).toMatchObject({ acknowledged: 2, expired: 1 })
})

test('a rejected message stays queued until its dead letter is stored, and does not block the rest', async () => {
  const { queues, runner, after, answer, add } = rig()
  const properties = encodeForwarded({ contentType: 'text/plain', userProperties: [['k', 'v']] })
  queues.add(messageOf('a/b', 'bad', { retain: true, properties }))
  add(4)
  queues.storeError = new BrokerError('NO_QUORUM', 'no quorum')
  await after()
  expect(await answer(0, [{ rejected: 'too\0large' }, null])).toEqual(['send 5'])
  expect(queues.acknowledged).toBe(0)
  queues.storeError = null
  await after(500)
  expect(queues.acknowledged).toBe(2)
  expect(queues.deadLetters).toMatchObject([{ id: '1', kind: 'message', message: { topic: 'a/b', retain: true } }])
  expect(queues.published).toMatchObject([{ topic: '$dead-letter/hook', payload: Buffer.from('bad'), retain: false }])
  expect(decodeForwarded(queues.published[0]!.properties)).toEqual({
    contentType: 'text/plain',
    userProperties: [
      ['k', 'v'],
      ['dead-letter-connector', 'hook'],
      ['dead-letter-topic', 'a/b'],
      ['dead-letter-client-id', 'device'],
      ['dead-letter-reason', 'too large'],
    ],
  })
  expect(runner.status()).toMatchObject({ sent: 1, deadLetters: 1 })
})

test("a dead letter's properties have no character that clients reject, and fit an MQTT string", async () => {
  const { queues, after, answer } = rig()
  queues.add(messageOf('a\n\uffff', 'bad', { publisher: 'c\x7f' }), messageOf('\x01'.repeat(65_535), 'long'))
  await after()
  await answer(0, [{ rejected: 'no\ufdd0' }, { rejected: 'no' }])
  const [short, long] = queues.published.map(({ properties }) =>
    Object.fromEntries(decodeForwarded(properties).userProperties!),
  )
  expect(short).toMatchObject({
    'dead-letter-topic': 'a%0A%EF%BF%BF',
    'dead-letter-client-id': 'c%7F',
    'dead-letter-reason': 'no ',
  })
  expect(long!['dead-letter-topic']).toBe('%01'.repeat(21_845))
})

test('a rejected notification is stored but causes no further one, unless it was published to its original topic again', async () => {
  const { queues, after, answer } = rig()
  const properties = encodeForwarded({ userProperties: [['dead-letter-topic', 'a']] })
  queues.add(messageOf('dead', 'loop', { properties }), messageOf('a', 'replay', { properties }))
  await after()
  await answer(0, [{ rejected: 'no' }, { rejected: 'no' }])
  expect(queues).toMatchObject({ acknowledged: 2, published: [{ payload: Buffer.from('replay') }] })
  expect([queues.deadLetters.length, queues.dropped]).toEqual([2, []])
})

test('a dead letter that returns through another connector or a client counts as a new message', async () => {
  const { queues, after, answer } = rig()
  const userProperties = Object.entries({ 'dead-letter-connector': 'first', 'dead-letter-topic': 'a' })
  const properties = encodeForwarded({ userProperties })
  for (const publishers of [['$connector/first', '$connector/kafka'], ['operator']]) {
    queues.add(...publishers.map((publisher) => messageOf('a', publisher, { properties, publisher })))
    await after()
    await answer(0, Array(publishers.length).fill({ rejected: 'no' }))
  }
  expect(queues.published.map(({ payload }) => String(payload))).toEqual(['$connector/kafka', 'operator'])
  expect([queues.deadLetters.length, queues.dropped]).toEqual([3, []])
})

test.each(['INVALID_ARGUMENT', 'OVERLOADED', 'NO_QUORUM'] as const)(
  'a dead letter is kept if its notification fails with %s',
  async (code) => {
    const { queues, runner, after, answer, add } = rig()
    add(1)
    queues.publishError = new BrokerError(code, 'refused')
    await after()
    await answer(0, [{ rejected: 'no' }])
    expect(queues).toMatchObject({ acknowledged: 1, dropped: [], deadLetters: [{ cause: 'no' }] })
    expect(runner.status().lastError?.message).toBe('no. Cannot publish that to $dead-letter/hook: refused')
  },
)

test('a message stays queued for as long as its dead letter cannot be stored', async () => {
  const { queues, after, answer, add } = rig()
  add(1)
  queues.storeError = new BrokerError('OVERLOADED', 'full')
  await after()
  await answer(0, [{ rejected: 'no' }])
  for (let i = 0; i < 10; i++) await after(600_000)
  expect(queues).toMatchObject({ acknowledged: 0, dropped: [], published: [] })
})

test.each([
  [null, { acknowledged: 1, dropped: [], published: [{ topic: '$dead-letter/hook' }] }],
  ['INVALID_ARGUMENT', { acknowledged: 1, dropped: ['undeliverable'] }],
  ['NO_QUORUM', { acknowledged: 0, dropped: [] }],
] as const)('while the gate is closed, a dead letter is only published: error %s', async (code, expected) => {
  const { queues, after, answer, add } = rig()
  add(1)
  queues.storesDeadLetters = false
  queues.publishError = code && new BrokerError(code, 'refused')
  await after()
  await answer(0, [{ rejected: 'no' }])
  expect(queues).toMatchObject(expected)
})

test('an inbound message that cannot be converted or published becomes a dead letter', async () => {
  const { driver, queues, after } = rig()
  await after()
  await driver.context.reject(messageOf('a/#', '1'), 'no mapping')
  await driver.context.reject(messageOf('x'.repeat(70_000), Buffer.alloc(17 << 20)), 'huge')
  queues.publishError = new BrokerError('INVALID_ARGUMENT', 'too many levels')
  await driver.context.receive(messageOf('a/b', '2'))
  expect(queues.deadLetters.map(({ kind, cause, message }) => [kind, cause, message.topic.length])).toEqual([
    ['unconverted', 'no mapping', 3],
    ['unconverted', 'huge. Its 17825792 bytes are not kept', 16_000],
    ['inbound', 'too many levels', 3],
  ])
  expect(queues.dropped).toEqual(['too-large'])
})

test('an inbound dead letter keeps its payload if only its properties make it too large', async () => {
  const { driver, queues, after } = rig()
  await after()
  await driver.context.reject({ ...messageOf('a', Buffer.alloc(16 << 20)), properties: Buffer.of(1, 0) }, 'huge')
  const kept = queues.deadLetters.map(({ cause, message }) => [cause, message.payload.length])
  expect([kept, queues.dropped]).toEqual([[['huge. Its properties are not kept', 16 << 20]], []])
})

test('a dead letter has no secret in its reason, and no false Payload Format Indicator', async () => {
  const { queues, after, answer } = rig({ signingSecret: 's3cret' })
  queues.add(messageOf('t', Buffer.from([0xff]), { properties: encodeForwarded({ payloadFormatIndicator: 1 }) }))
  await after()
  await answer(0, [{ rejected: 'bad key s3cret' }])
  const { payloadFormatIndicator, userProperties } = decodeForwarded(queues.published[0]!.properties)
  expect([payloadFormatIndicator, userProperties!.at(-1)![1]]).toEqual([undefined, 'bad key ********'])
})

test('inbound messages are published, and a failure to do so closes the connection', async () => {
  const { driver, queues, runner, after } = rig()
  await after()
  await driver.context.receive(messageOf('in', '1'))
  queues.publishError = new Error('no quorum')
  await expect(driver.context.receive(messageOf('in', '2'))).rejects.toThrow('no quorum')
  expect(await after()).toEqual(['close'])
  expect(queues.published).toHaveLength(1)
  expect(runner.status()).toMatchObject({ received: 1, state: 'retrying' })
})

test('a fenced runner disconnects immediately, and connects only when it owns the queue again', async () => {
  const { driver, queues, after, add } = rig()
  add(1)
  await after()
  queues.openError = new Error('held by another node')
  queues.lose()
  expect(driver.trace.splice(0)).toEqual(['close'])
  await expect(driver.context.receive(messageOf('in', '1'))).rejects.toThrow('the connector has disconnected')
  expect(await after(500)).toEqual([])
  queues.openError = null
  expect(await after(1_000)).toEqual(['open', 'send 1'])
})

test.each(['accept', 'refuse', 'hang'] as const)('stop leaves nothing running when connections %s', async (opening) => {
  const { clock, driver, queues, runner, after, add } = rig()
  driver.opening = opening
  add(1)
  await after()
  await runner.stop()
  expect(await after()).toEqual(opening === 'accept' ? ['close'] : [])
  expect([clock.pending, queues.isOpen, queues.acknowledged, runner.status().state]).toEqual([0, false, 0, 'stopped'])
})

test.each(seeds(40, 10))(
  'under random faults nothing is lost and each topic keeps its order: seed %i',
  async (seed) => {
    const random = seededRandom(seed)
    const rate = random.below(3) === 0 ? { messagesPerSecond: 30 } : {}
    const { clock, driver, queues, runner } = rig({ timeoutMs: 2_000, rate }, random)
    driver.limits = {
      messagesMax: 1 + random.below(8),
      bytesMax: 1 + random.below(40),
      batchesMax: 1 + random.below(3),
    }
    const arrived = new Map<string, number[]>()
    const isBad = (id: number): boolean => id % 17 === 0
    const responses: (() => void)[] = []
    /** The external system processes its oldest batch. The response may be delayed, overtaken or lost. */
    const processBatch = (): void => {
      const batch = driver.pending.shift()
      const deferred = new Set<string>()
      const results = batch?.messages.map(({ id, message: { topic } }, index): SendResult => {
        if (driver.limits.batchesMax === 1 && index > 0 && random.below(4) === 0) deferred.add(topic)
        if (deferred.has(topic)) return 'deferred'
        if (isBad(Number(id))) return { rejected: 'bad' }
        arrived.set(topic, [...(arrived.get(topic) ?? []), Number(id)])
        return null
      })
      if (batch) responses.push(() => batch.resolve(results!))
    }
    const respond = (): void => responses.splice(random.below(responses.length), 1)[0]?.()
    const add = (): void => queues.add(messageOf(`t${random.below(3)}`, `${queues.messages.length + 1}`))
    const faults = [
      () => driver.pending[random.below(3)]?.reject(new Error('reset')),
      () => driver.context?.lost(new Error('reset')),
      () => responses.pop(),
      () => queues.lose(),
      () => (driver.opening = (['accept', 'accept', 'refuse', 'hang'] as const)[random.below(4)]!),
      () => (queues.storeError = random.below(2) === 0 ? new Error('no quorum') : null),
      () => (queues.publishError = random.below(2) === 0 ? new Error('no quorum') : null),
    ]
    const fault = (): unknown => faults[random.below(faults.length)]!()
    const steps = [
      add,
      add,
      processBatch,
      processBatch,
      respond,
      respond,
      () => clock.advance(random.below(1_000)),
      fault,
    ]
    let checked = 0
    const checkAcknowledged = (): void => {
      for (const { id, message } of queues.messages.slice(checked, queues.acknowledged)) {
        const isDeadLetter = queues.deadLetters.some((letter) => letter.id === id)
        expect(isBad(Number(id)) ? isDeadLetter : arrived.get(message.topic)?.includes(Number(id)), id).toBe(true)
      }
      checked = queues.acknowledged
    }
    for (let i = 0; i < 400; i++) {
      steps[random.below(steps.length)]!()
      await settle()
      checkAcknowledged()
    }
    driver.opening = 'accept'
    queues.publishError = queues.storeError = null
    for (let i = 0; i < 2_000 && queues.acknowledged < queues.messages.length; i++) {
      processBatch()
      respond()
      await settle()
      checkAcknowledged()
      clock.advance(100)
    }
    expect(checked).toBe(queues.messages.length)
    for (const [topic, ids] of arrived) {
      const good = queues.messages.filter(({ id, message }) => message.topic === topic && !isBad(Number(id)))
      const expected = good.map(({ id }) => Number(id))
      expect([...new Set(ids)]).toEqual(expected)
      expect(ids.at(-1)).toBe(expected.at(-1))
    }
    await runner.stop()
    expect(clock.pending).toBe(0)
  },
)
