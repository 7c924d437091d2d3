/** A stated window is used as it is, and an estimated one neither overflows a queue nor takes a group's backlog. */
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { ClientWindow } from '../../src/base/client-window.ts'
import type { TenantId } from '../../src/base/ids.ts'
import type { TenantSettings } from '../../src/plugin/index.ts'
import { fewerInCi } from '../suite/long.ts'
import { ConsumerTrial, type Habits } from './consumer-trial.ts'
import { connected, TENANT } from './scripted-client.ts'

const GROUP = '$share/g/data'
const PARALLEL: Habits = { workMs: [1_000, 10_000], parallel: Infinity }

/** Publishes in four bursts a second, which take far fewer commits to simulate than an even rate. */
async function publishBursts(trial: ConsumerTrial, count: number, perSecond: number, bytes = 0): Promise<void> {
  for (let sent = 0; sent < count; sent += perSecond / 4) {
    const nextMs = trial.it.world.elapsedMs + 250
    await trial.publish(perSecond / 4, 100_000, { bytes })
    await trial.wait(Math.max(0, nextMs - trial.it.world.elapsedMs))
  }
}

describe('a stated window', () => {
  test.each(
    fewerInCi<[Partial<TenantSettings>, Habits, number]>(
      [
        [{}, { window: 100 }, 100],
        [{ sendWindow: 70 }, { filter: GROUP }, 70],
        [{ sendWindow: 70 }, { window: 100 }, 70],
        [{ sendWindow: 70 }, { window: 50, filter: GROUP }, 50],
        [{ sendWindow: 70, sendMaximum: 40 }, {}, 40],
      ],
      2,
    ),
  )('of %o and %o is %i from the start, and stays so', async (settings, habits, window) => {
    const trial = await ConsumerTrial.start(1, settings)
    await trial.register('c', habits)
    await trial.publish(160, 4_000, { bytes: 20_000 })
    const { worker } = await trial.connect('c', { workMs: 100, ...habits })
    await trial.wait(350)
    expect(worker.held).toBe(window)
    await trial.wait(5_000)
    expect([worker.held, worker.heldMax]).toEqual([window, window])
  })

  test('applies to retained messages and streams, and 65,535 states nothing', async () => {
    const trial = await ConsumerTrial.start()
    const { world } = trial.it
    const stream = { name: 's', filters: ['r/#'], retentionMs: 3_600_000, retentionBytes: 1 << 28, partitions: 1 }
    await world.resolve(
      trial.leader.node!.services.parts.streams.catalog.create({ tenant: TENANT as TenantId, ...stream }),
    )
    const publisher = await connected(trial.it, trial.leader, { id: 'retainer' })
    await world.resolve(
      Promise.all(Array.from({ length: 120 }, (_, i) => publisher.publish(`r/${i}`, `${i}`, { retain: true }))),
    )
    const held = []
    for (const filter of ['r/#', '$stream/s@earliest']) {
      for (const window of [100, 65_535]) {
        const { worker } = await trial.connect('c', { filter, window, clean: true, omits: () => true })
        await trial.wait(400)
        held.push(worker.held)
      }
    }
    expect(held).toEqual([100, 32, 100, 32])
  })
})

describe('parallel jobs of 1 to 10 s, whose rate rises from 2 to 200 a second,', () => {
  async function surge(habits: Habits, count: number, settings: Partial<TenantSettings> = {}): Promise<void> {
    const trial = await ConsumerTrial.start(1, settings)
    const consumer = await trial.connect('c', { ...PARALLEL, ...habits })
    await trial.publish(30, 2)
    await publishBursts(trial, count, 200)
    // A Receive Maximum of 1,000 allows only 182 jobs a second.
    expect(await trial.msUntil()).toBeLessThan(habits.window ? 22_000 : 10_500)
    expect(consumer.done).toHaveLength(30 + count)
  }

  test('all fit a small queue', () => surge({}, 3_000, { queueMessagesMax: 2_000 }))

  test.each<Habits>([{ version: 4 }, { version: 5 }, { window: 1_000 }, { filter: GROUP }])(
    'all arrive with %o',
    { tags: 'long' },
    (habits) => surge(habits, 20_000),
  )
})

describe('an estimate that is stuck at 4', () => {
  function startStuck(settings: Partial<TenantSettings>): Promise<ConsumerTrial> {
    const limit = vi.spyOn(ClientWindow.prototype, 'limit', 'get').mockReturnValue(4)
    onTestFinished(() => limit.mockRestore())
    return ConsumerTrial.start(1, settings)
  }

  test.each(
    fewerInCi<[string, Partial<TenantSettings>, number]>(
      [
        ['data', { queueBytesMax: 6_000_000 }, 20_000],
        [GROUP, { queueMessagesMax: 300 }, 0],
        ['data', { queueMessagesMax: 300 }, 0],
        ['data', { queueMessagesMax: 300, queueDropPolicy: 'refuse' }, 0],
        [GROUP, { queueBytesMax: 6_000_000 }, 20_000],
        ['$oshare/g/data', { queueMessagesMax: 300 }, 0],
      ],
      2,
    ),
  )('does not overflow the queue of %s with %o', async (filter, settings, bytes) => {
    const trial = await startStuck(settings)
    await trial.connect('c', { filter, workMs: [1_500, 2_500], parallel: Infinity })
    await publishBursts(trial, 600, 48, bytes)
    await trial.msUntil()
    expect(trial.done.size).toBe(600)
  })

  test.each(['data', GROUP])('does not keep the queue of %s full', { tags: 'long' }, async (filter) => {
    const trial = await startStuck({ queueMessagesMax: 300 })
    await trial.register('c', { filter })
    await trial.publish(300)
    await trial.connect('c', { filter, lateMs: 1_000 })
    await publishBursts(trial, 600, 48)
    await trial.wait(55_000)
    expect([...trial.done].filter((payload) => payload >= 300)).toHaveLength(600)
  })
})

test('a slow client that returns to a full queue is not sent all of it', async () => {
  const trial = await ConsumerTrial.start(1, { queueMessagesMax: 500 })
  await trial.register('c', {})
  await trial.publish(500)
  const consumer = await trial.connect('c', { workMs: 20 })
  await trial.publish(10, 2)
  expect(consumer.heldMax).toBeLessThan(120)
})

test.each(
  fewerInCi<[Habits, number]>(
    [
      [{ qos: 1, parallel: Infinity }, 5_000],
      [{ qos: 2 }, 5_000],
      [{ qos: 1 }, 5_000],
      [{ qos: 2, parallel: Infinity }, 5_000],
      [{ qos: 1 }, 120_000],
      [{ qos: 2 }, 120_000],
      [{ qos: 1, parallel: 4, workMs: 8_000 }, 100_000],
    ],
    2,
  ),
)(
  'the first worker with %o holds a few dozen of 300 long jobs, if seven more come after %i ms',
  async (own, laterMs) => {
    const trial = await ConsumerTrial.start()
    const habits = { filter: GROUP, workMs: 2_000, ...own }
    await trial.register('w0', habits)
    await trial.publish(300, 4_000, { qos: own.qos! })
    const first = await trial.connect('w0', habits)
    for (let ms = 0; ms < laterMs; ms += 5_000) await trial.wait(5_000)
    for (let i = 1; i < 8; i++) await trial.connect(`w${i}`, habits)
    await trial.wait(5_000)
    expect(new Set(trial.attempts.map(({ worker }) => worker)).size).toBeGreaterThanOrEqual(5)
    expect(first.heldMax).toBeLessThanOrEqual(own.parallel === Infinity ? 50 : 32)
  },
)

test("a member's estimate does not open while another member has capacity", async () => {
  const trial = await ConsumerTrial.start()
  const estimated = await trial.connect('a', { filter: GROUP, lateMs: 400 })
  await trial.connect('b', { filter: GROUP, lateMs: 400, window: 1_000 })
  await trial.publish(1_000, 400)
  await trial.msUntil()
  expect(estimated.heldMax).toBe(32)
})
