/** Runs a connector in simulated time against external systems that are slow, flaky or cannot process a message. */
import { describe, expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { RetryAfterError } from '../../../../src/connectors/contract.ts'
import { startRunner } from '../../../../src/connectors/runner/index.ts'
import { ManualClock } from '../../plugin/helpers.ts'
import { connectorOf, FakeDriver, FakeQueues, messageOf, settle } from './rig.ts'

/** Returns how many ms the external system needs to accept a batch, or how it fails. */
type Target = (ids: number[], nowMs: number) => number | 'fail' | RetryAfterError

const STEP_MS = 250

/** Sends `count` messages, with ids from 1, until the queue is empty. */
async function simulate(count: number, topics: number, target: Target, seed = 1) {
  const [clock, queues, driver] = [new ManualClock(), new FakeQueues(), new FakeDriver()]
  driver.limits = { messagesMax: 100, bytesMax: 1e6, batchesMax: 1 }
  driver.mayBeCausedByMessage = true
  for (let id = 1; id <= count; id++) queues.add(messageOf(`t${id % topics}`, `${id}`))
  const parts = { queues, loadDriver: async () => driver, clusterId: 'c', clock, logger: silentLogger }
  const runner = startRunner({ ...parts, random: seededRandom(seed) }, connectorOf({ timeoutMs: 3_000 }), 0)
  const batches: number[][] = []
  let retryAtMs = 0
  for (let nowMs = 0; nowMs < 3_600_000 && queues.acknowledged < count;) {
    await settle()
    const batch = driver.pending.shift()
    const ids = batch?.messages.map(({ id }) => Number(id)) ?? []
    const outcome = batch === undefined ? STEP_MS : target(ids, nowMs)
    if (batch !== undefined) expect(nowMs).toBeGreaterThanOrEqual(retryAtMs)
    if (typeof outcome !== 'number') {
      if (outcome !== 'fail') retryAtMs = nowMs + outcome.retryAfterMs
      batch!.reject(outcome === 'fail' ? new Error('failed') : outcome)
      continue
    }
    clock.advance(Math.min(outcome, 3_000))
    nowMs += Math.min(outcome, 3_000)
    if (batch === undefined || outcome >= 3_000) continue
    batches.push(ids)
    batch.resolve(ids.map(() => null))
  }
  await settle()
  clock.advance(10_000)
  await settle()
  expect(runner.status().state).toBe('connected')
  await runner.stop()
  expect([queues.acknowledged, clock.pending]).toEqual([count, 0])
  const deadLetters = queues.published.map(({ payload }) => Number(String(payload)))
  return { batches, arrived: batches.flat(), deadLetters, retries: runner.status().retries }
}

const upTo = (count: number): number[] => Array.from({ length: count }, (_, index) => index + 1)

test('batches shrink for a target that needs 40 ms per message, and rarely time out again', async () => {
  const { arrived, retries } = await simulate(10_000, 1, (ids) => ids.length * 40)
  expect(arrived).toEqual(upTo(10_000))
  expect(retries).toBeLessThan(8)
})

test('batches shrink for a target that fails large ones', async () => {
  const { arrived, retries } = await simulate(5_000, 1, (ids) => (ids.length > 30 ? 'fail' : 1))
  expect(arrived).toEqual(upTo(5_000))
  expect(retries).toBeLessThan(25)
})

test.each<[string, Target]>([
  ['it was slow', (ids, nowMs) => (nowMs < 20_000 ? ids.length * 400 : 1)],
  ['an outage', (_ids, nowMs) => (nowMs < 600_000 ? 'fail' : 1)],
  ['it hung, even if it always needs 2 s', (_ids, nowMs) => (nowMs < 600_000 ? 3_000 : 2_000)],
])('batches grow again after %s, and there is no dead letter', async (_, target) => {
  const { batches, arrived, deadLetters } = await simulate(1_000, 1, target)
  expect([arrived, deadLetters]).toEqual([upTo(1_000), []])
  expect(batches.at(-2)).toHaveLength(100)
})

test.each([
  { topics: 1, bad: [1], outcome: 'fail' },
  { topics: 1, bad: [37, 38, 39, 41, 150], outcome: 'fail' },
  { topics: 7, bad: [3, 10, 17, 18], outcome: 'fail' },
  { topics: 7, bad: [50], outcome: 3_000 },
] as const)('only the messages that always fail become dead letters: %j', async ({ topics, bad, outcome }) => {
  const isBad = (id: number): boolean => (bad as readonly number[]).includes(id)
  const { arrived, deadLetters } = await simulate(200, topics, (ids) => (ids.some(isBad) ? outcome : 1))
  expect(deadLetters).toEqual(bad)
  for (let topic = 0; topic < topics; topic++) {
    const lastArrivals = arrived.filter((id, at) => id % topics === topic && arrived.lastIndexOf(id) === at)
    expect(lastArrivals).toEqual(upTo(200).filter((id) => id % topics === topic && !isBad(id)))
  }
})

test.each([1, 2, 3, 4, 5])('a target that fails 3 of 4 requests causes no dead letter: seed %i', async (seed) => {
  const random = seededRandom(seed)
  const { arrived, deadLetters } = await simulate(100, 5, () => (random.below(4) === 0 ? 1 : 'fail'), seed)
  expect([new Set(arrived).size, deadLetters]).toEqual([100, []])
})

const FAILURES: [string, ReturnType<Target>][] = [
  ['fails', 'fail'],
  ['hangs', 3_000],
  ['reports an outage', new RetryAfterError('busy', 0)],
  ['sends Retry-After', new RetryAfterError('busy', 15_000)],
]

describe.each(FAILURES)('a target that %s', (_, failure) => {
  test.each([1, 2, 3, 4, 5, 6])('at some messages still gets all others: seed %i', async (seed) => {
    const random = seededRandom(seed)
    const count = seed % 2 === 0 ? 2 + random.below(3) : 10 + random.below(50)
    const topics = seed <= 4 ? 1 : 3
    // The last message is good, because a message with none behind it is retried without end.
    const first = 1 + random.below(count - 1)
    const bad = upTo(count - 1).slice(first - 1, first + random.below(3))
    const target: Target = (ids) => (ids.some((id) => bad.includes(id)) ? failure : 1)
    const { arrived, deadLetters } = await simulate(count, topics, target, seed)
    expect(deadLetters).toEqual(bad)
    for (let topic = 0; topic < topics; topic++) {
      const good = upTo(count).filter((id) => id % topics === topic && !bad.includes(id))
      const ofTopic = arrived.filter((id) => id % topics === topic)
      expect([new Set(ofTopic), ofTopic.at(-1)]).toEqual([new Set(good), good.at(-1)])
    }
  })

  test.each([1, 2, 3, 4])('at every message for up to 45 minutes causes no dead letter: seed %i', async (seed) => {
    const endMs = 300_000 + seededRandom(seed).below(2_400_000)
    const { arrived, deadLetters } = await simulate(30, seed, (_ids, nowMs) => (nowMs < endMs ? failure : 1), seed)
    expect([new Set(arrived).size, arrived.at(-1), deadLetters]).toEqual([30, 30, []])
  })
})

test('a target that admits one request every 5 minutes causes no dead letter', async () => {
  let nextMs = 300_000
  const { arrived, deadLetters } = await simulate(5, 5, (_ids, nowMs) => {
    if (nowMs < nextMs) return new RetryAfterError('busy', 0)
    nextMs = nowMs + 300_000
    return 1
  })
  expect([new Set(arrived).size, deadLetters]).toEqual([5, []])
})
