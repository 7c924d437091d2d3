/** An external system that refuses messages, on a simulated clock. */
import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { SendResult } from '../../../../src/connectors/contract.ts'
import { startRunner } from '../../../../src/connectors/runner/index.ts'
import type { Message } from '../../../../src/domain/message.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { ManualClock, recordingLogger } from '../../plugin/helpers.ts'
import { connectorOf, FakeDriver, FakeQueues, messageOf, settle } from './rig.ts'

const REFUSAL = { rejected: 'status 400', isRefusal: true } as const
const from = (first: number, last: number): number[] => Array.from({ length: last - first + 1 }, (_, i) => first + i)

function rig(options: object = {}, seed = 1) {
  const [clock, queues, driver, random] = [new ManualClock(), new FakeQueues(), new FakeDriver(), seededRandom(seed)]
  const parts = { queues, loadDriver: async () => driver, clusterId: 'c', clock, random, logger: recordingLogger() }
  const runner = startRunner(parts, connectorOf(options), 0)
  const target = { isDown: false, offered: 0, accepted: [] as number[] }
  const respond = (): void => {
    const batch = driver.pending.shift()
    batch?.resolve(
      batch.messages.map(({ id, message }): SendResult => {
        target.offered++
        if (target.isDown || String(message.payload.subarray(0, 3)) === 'bad') return REFUSAL
        target.accepted.push(Number(id))
        return null
      }),
    )
  }
  /** Lets time pass, and answers each batch immediately. */
  const run = async (ms: number, stepMs = 250): Promise<void> => {
    for (let left = ms; left >= 0; left -= stepMs) {
      for (await settle(); driver.pending.length > 0; await settle()) respond()
      if (left > 0) clock.advance(stepMs)
    }
  }
  const add = (payloads: string[], rest: Partial<Message> = {}): void =>
    queues.add(...payloads.map((payload) => messageOf('t', payload, { timestamp: clock.now() * 1_024, ...rest })))
  const dead = (): number[] => queues.deadLetters.map(({ id }) => Number(id))
  return { clock, queues, driver, random, runner, target, respond, run, add, dead }
}

test('8 s in which everything is rejected cost one dead letter, and the rest arrives in order', async () => {
  const { queues, runner, target, run, add, dead } = rig()
  target.isDown = true
  for (let i = 0; i < 32; i++) {
    add(['a', 'b', 'c'])
    await run(250)
  }
  expect(runner.status()).toMatchObject({ state: 'retrying', lastError: { message: expect.stringMatching(/^Paused/) } })
  expect([dead(), queues.acknowledged]).toEqual([[1], 1])
  target.isDown = false
  await run(11_000)
  expect([dead(), target.accepted, queues.acknowledged]).toEqual([[1], from(2, 96), 96])
  expect(runner.status().state).toBe('connected')
})

test('the pause doubles from a minute, and the external system gets few requests meanwhile', async () => {
  const { clock, runner, target, run, add, dead } = rig()
  target.isDown = true
  add(Array(100).fill('a'))
  await run(55_000, 1_000)
  expect(dead()).toEqual([1])
  await run(120_000, 1_000)
  expect(dead()).toEqual([1, 2])
  await run(30_000, 1_000)
  expect(dead()).toEqual([1, 2, 3])
  expect(target.offered).toBeLessThan(150)
  await runner.stop()
  expect(clock.pending).toBe(0)
})

test('bad messages among good ones become dead letters without any delay', async () => {
  const { queues, runner, target, run, add, dead } = rig()
  add(['bad', 'bad', 'bad', 'a', 'bad', 'bad', 'b'])
  await run(0)
  expect([dead().sort(), target.accepted, target.offered, queues.acknowledged]).toEqual([[1, 2, 3, 5, 6], [4, 7], 9, 7])
  expect(runner.status().state).toBe('connected')
})

test('a success during the pause makes the held messages dead letters', async () => {
  const { runner, target, run, add, dead } = rig()
  add(['bad', 'bad', 'bad'])
  await run(20_000)
  add(['a'])
  await run(1_000)
  expect([dead(), target.accepted, runner.status().state]).toEqual([[1, 2, 3], [4], 'connected'])
})

const RUNS = [
  [2_500, 3],
  [20, 1_000_000],
]

test.each(RUNS)('a good message behind %i bad ones of %i bytes is not delayed', async (count, bytes) => {
  const { queues, driver, target, run, add, dead } = rig()
  driver.limits = { messagesMax: 100, bytesMax: 1_000_000, batchesMax: 1 }
  add([...Array(count).fill('bad'.padEnd(bytes)), 'a'])
  await run(0)
  expect([dead(), target.accepted, queues.acknowledged]).toEqual([from(1, count), [count + 1], count + 1])
})

test.each(RUNS)('a paused connector finds a good message behind %i bad ones of %i bytes', async (count, bytes) => {
  const { queues, driver, runner, target, run, add, dead } = rig()
  driver.limits = { messagesMax: 100, bytesMax: 1_000_000, batchesMax: 1 }
  add(Array(count).fill('bad'.padEnd(bytes)))
  await run(30_000)
  expect([dead(), runner.status().state]).toEqual([[1], 'retrying'])
  add(['a'])
  await run(10_000)
  expect([dead(), target.accepted, queues.acknowledged]).toEqual([from(1, count), [count + 1], count + 1])
  expect(runner.status()).toMatchObject({ state: 'connected', sent: 1 })
})

test('a good message is found between long runs of bad ones', async () => {
  const { driver, target, run, add, dead } = rig()
  driver.limits = { messagesMax: 100, bytesMax: 1_000_000, batchesMax: 1 }
  add([...Array(1_500).fill('bad'), 'a', ...Array(1_500).fill('bad'), 'b', 'bad'])
  await run(0)
  expect([target.accepted, dead().length]).toEqual([[1_501, 3_002], 3_001])
})

test('a sample that breaks the connection hides no later one, and samples keep to the rate', async () => {
  const { clock, driver, target, respond, run, add } = rig({ rate: { messagesPerSecond: 10 } })
  driver.limits = { messagesMax: 1, bytesMax: 1_000, batchesMax: 1 }
  add([...Array(4).fill('bad'.padEnd(1_500_000)), ...Array(100).fill('bad'), 'a'])
  for (await settle(); driver.pending[0]?.messages[0]?.id !== '6'; await settle()) {
    respond()
    clock.advance(50)
  }
  driver.pending.length = 0
  driver.context!.lost(new Error('reset'))
  await run(5_000, 50)
  expect(target.accepted).toEqual([])
  await run(10_000, 50)
  expect(target.accepted).toEqual([105])
})

test.each([1, 3])('an outage of any size leaves the backlog queued: %i batches in flight', async (batchesMax) => {
  const { queues, driver, runner, target, run, add, dead } = rig()
  driver.limits = { messagesMax: 100, bytesMax: 1_000_000, batchesMax }
  target.isDown = true
  for (let i = 0; i < 600; i++) {
    add(Array(50).fill('a'))
    await run(1_000, 1_000)
  }
  expect([dead(), runner.status().state]).toEqual([[1, 2, 3, 4], 'retrying'])
  // Each message is offered once, and each round adds a trial.
  expect(target.offered).toBeLessThan(30_000 + 200)
  target.isDown = false
  await run(11_000)
  expect([dead(), target.accepted, queues.acknowledged]).toEqual([[1, 2, 3, 4], from(5, 30_000), 30_000])
})

test('an outage that ends just before a sample costs no dead letter, and the next one pauses again', async () => {
  const { queues, driver, target, respond, run, add, dead } = rig()
  driver.limits = { messagesMax: 100, bytesMax: 1_000_000, batchesMax: 1 }
  target.isDown = true
  add(Array(5_000).fill('a'))
  for (await settle(); driver.pending[0]!.messages[0]!.id !== '5000'; await settle()) respond()
  target.isDown = false
  for (; target.accepted.length < 2_000; await settle()) respond()
  target.isDown = true
  await run(5_000)
  target.isDown = false
  await run(11_000)
  expect([dead().length, queues.acknowledged]).toEqual([2, 5_000])
  expect(target.accepted).toEqual([5_000, ...from(1, 5_000).filter((id) => !dead().includes(id))])
})

test.each([1, 3])(
  'a recovery within a round costs no further dead letter: %i batches in flight',
  async (batchesMax) => {
    const { driver, target, respond, run, add, dead } = rig()
    driver.limits = { messagesMax: 1, bytesMax: 1_000, batchesMax }
    target.isDown = true
    add(Array(100).fill('a'))
    for (await settle(); target.offered < 30; await settle()) respond()
    target.isDown = false
    await run(0)
    expect([dead(), target.accepted]).toEqual([[1], [...from(31, 30 + batchesMax), ...from(2, 100)]])
  },
)

test('held messages expire', async () => {
  const { clock, queues, runner, run, add, dead } = rig()
  add(['bad', 'bad', 'bad'], { expirySeconds: 5, timestamp: clock.now() * 1_024 })
  await run(30_000)
  expect([dead(), queues.expired, queues.acknowledged, runner.status().state]).toEqual([[1], 2, 3, 'connected'])
})

test('without the pause, every rejected message is a dead letter', async () => {
  const { run, add, dead } = rig({ deadLetterPause: false })
  add(['bad', 'bad', 'bad'])
  await run(0)
  expect(dead()).toEqual([1, 2, 3])
})

test.each(seeds(60, 10))('under random outages, each message is delivered or stored: seed %i', async (seed) => {
  const { clock, queues, driver, random, runner, target, respond, run, add, dead } = rig({}, seed)
  driver.limits = { messagesMax: 1 + random.below(5), bytesMax: 1_000, batchesMax: 1 + random.below(3) }
  const hasFaults = seed % 2 === 0
  const steps = [
    // With large messages, the sender reaches its look-ahead.
    () => add([(random.below(3) === 0 ? 'bad' : 'a').padEnd(seed % 3 === 0 ? 1_500_000 : 0)]),
    respond,
    respond,
    () => clock.advance(random.below(600)),
    () => random.below(10) === 0 && (target.isDown = !target.isDown),
    () => hasFaults && random.below(10) === 0 && driver.context?.lost(new Error('reset')),
    () => hasFaults && random.below(40) === 0 && queues.lose(),
  ]
  for (let i = 0; i < 600; i++) {
    steps[random.below(steps.length)]!()
    await settle()
    const kept = new Set([...target.accepted, ...dead()])
    expect(from(1, queues.acknowledged).filter((id) => !kept.has(id))).toEqual([])
  }
  target.isDown = false
  add(['a'])
  await run(300_000, 1_000)
  expect([queues.acknowledged, runner.status().state]).toEqual([queues.messages.length, 'connected'])
  // A message that has overtaken held ones is repeated after them, unless it is then rejected.
  const lastArrivals = target.accepted.filter((id, i) => target.accepted.lastIndexOf(id) === i && !dead().includes(id))
  if (!hasFaults) expect(lastArrivals).toEqual(lastArrivals.toSorted((a, b) => a - b))
  await runner.stop()
  expect(clock.pending).toBe(0)
})
