/** A stated window is used as it is, and an estimated one follows its consumer without taking a group's backlog. */
import { describe, expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import { fewerInCi } from '../../suite/long.ts'
import { ConsumerTrial, type Habits } from './consumer-trial.ts'
import { divide } from './partitions.ts'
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

  const KINDS = [
    { filter: GROUP },
    { filter: 'data' },
    { filter: '$oshare/g/data' },
    { filter: GROUP, isDivided: true },
    { filter: '$oshare/g/data', isDivided: true },
    { filter: GROUP, declared: { orderKey: 'none' as const, window: 6_000 } },
    { filter: GROUP, declared: { orderKey: 'publisher' as const, window: 6_000 }, isDivided: true },
  ]

  test.each(fewerInCi([false, true].flatMap((isLive) => KINDS.map((kind) => ({ ...kind, isLive })))))(
    'of 6,000 fills batches that no single command assigns: %j',
    async ({ filter, declared, isDivided, isLive }) => {
      const trial = await ConsumerTrial.start(1, { queueMessagesMax: 20_000 })
      const { world } = trial.it
      const node = trial.leader.node!
      const batch = isDivided ? 6_000 : 3_000
      const habits = { filter, batch, window: declared ? 65_535 : 6_000 }
      if (declared)
        await world.resolve(
          node.dataPlane.parts.groups.create(TENANT as TenantId, 'g', { filter: 'data', ...declared }),
        )
      await trial.register('c', habits)
      if (isDivided) await world.resolve(divide(node, TENANT, filter, 0, 0))
      if (isLive) await trial.connect('c', habits)
      await trial.publish(2 * batch, 50_000)
      if (!isLive) await trial.connect('c', habits)
      expect(await trial.msUntil()).toBeLessThan(3_000)
    },
  )

  test('fills a batch beside a member that is slow and steady', async () => {
    const trial = await ConsumerTrial.start()
    await trial.connect('slow', { filter: GROUP, window: 5, workMs: 200 })
    const { done } = await trial.connect('batch', { filter: GROUP, window: 400, batch: 200 })
    await publishBursts(trial, 300, 100)
    await trial.wait(2_000)
    expect(done).toHaveLength(200)
  })

  test('fills a batch with what another member leaves behind', { tags: 'long' }, async () => {
    const trial = await ConsumerTrial.start(1, { queueMessagesMax: 20_000 })
    const habits = { filter: GROUP, window: 6_000, batch: 6_000 }
    const leaving = await trial.connect('a', habits)
    await trial.connect('b', habits)
    await trial.publish(6_000, 50_000)
    await trial.wait(20_000)
    leaving.client.leave('cut')
    expect(await trial.msUntil()).toBeLessThan(6_000)
  })

  test('applies to retained messages and streams, and 65,535 states nothing', async () => {
    const trial = await ConsumerTrial.start()
    const { world } = trial.it
    const stream = { name: 's', filters: ['r/#'], retentionMs: 3_600_000, retentionBytes: 1 << 28, partitions: 1 }
    await world.resolve(
      trial.leader.node!.dataPlane.parts.streams.catalog.create({ tenant: TENANT as TenantId, ...stream }),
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
  async function surge(habits: Habits, count: number): Promise<void> {
    const trial = await ConsumerTrial.start()
    const consumer = await trial.connect('c', { ...PARALLEL, ...habits })
    await trial.publish(30, 2)
    await publishBursts(trial, count, 200)
    // A Receive Maximum of 1,000 allows only 182 jobs a second.
    expect(await trial.msUntil()).toBeLessThan(habits.window ? 22_000 : 10_500)
    expect(consumer.done).toHaveLength(30 + count)
  }

  test('all arrive after a short surge', () => surge({}, 3_000))

  test.each<Habits>([{ version: 4 }, { version: 5 }, { window: 1_000 }, { filter: GROUP }])(
    'all arrive with %o',
    { tags: 'long' },
    (habits) => surge(habits, 20_000),
  )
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

test.each(fewerInCi([2_000, 1_000_000]))(
  'the first worker leaves most of 1,000 jobs of 40 s to a second one, with a limit of %i',
  async (limit) => {
    const trial = await ConsumerTrial.start(1, { groupQueueMessagesMax: limit })
    const habits = { filter: GROUP, workMs: 40_000 }
    await trial.register('first', habits)
    await trial.publish(1_000)
    const first = await trial.connect('first', habits)
    const held = []
    for (const ms of [5_000, 10_000, 10_000, 10_000, 10_000]) {
      await trial.wait(ms)
      held.push(first.heldMax)
    }
    expect(held).toEqual([32, 64, 128, 256, 256])
    const second = await trial.connect('second', habits)
    await trial.wait(1_000)
    expect(second.worker.held).toBe(32)
  },
)

test('a member that states no window gets its batches, also from a shallow backlog', async () => {
  const trial = await ConsumerTrial.start()
  await trial.connect('c', { filter: GROUP, batch: 250 })
  await trial.publish(250)
  await publishBursts(trial, 500, 100)
  // The window doubles every 10 s, and holds a batch after 30 s.
  expect(await trial.msUntil()).toBeLessThan(27_000)
  expect(trial.done.size).toBe(750)
})

test.each(fewerInCi([GROUP, 'data']))('a surge on %s fills batches that a timer has ended so far', async (filter) => {
  const trial = await ConsumerTrial.start()
  await trial.connect('c', { filter, batch: 100, batchMs: 5_000 })
  await trial.publish(10)
  await trial.msUntil()
  await publishBursts(trial, 700, 200)
  expect(await trial.msUntil()).toBeLessThan(filter === GROUP ? 35_000 : 15_000)
  expect(trial.done.size).toBe(710)
})

test.each(['data', GROUP])('batches of 1,000 keep up with 4,000 a second on %s', { tags: 'long' }, async (filter) => {
  const trial = await ConsumerTrial.start()
  await trial.connect('c', { filter, batch: 1_000 })
  await publishBursts(trial, 16_000, 4_000)
  expect(await trial.msUntil()).toBeLessThan(500)
})

describe('a slow client leaves a burst in its queue', () => {
  test.each(fewerInCi([1_000, 10_000]))('and gets the newest messages, with a limit of %i', async (limit) => {
    const trial = await ConsumerTrial.start(1, { queueMessagesMax: limit })
    const { worker, done } = await trial.connect('c', { workMs: 50 })
    await trial.publish(2 * limit)
    await trial.wait(5_000)
    worker.habits.workMs = 0
    await trial.wait(5_000)
    expect(done.filter((payload) => payload >= 1.5 * limit)).toHaveLength(limit / 2)
  })

  test.each(fewerInCi([1_000, 10_000]))('for a worker that joins later, with a limit of %i', async (limit) => {
    const trial = await ConsumerTrial.start(1, { queueMessagesMax: limit })
    await trial.connect('slow', { filter: GROUP, workMs: 100 })
    await trial.publish(0.6 * limit)
    await trial.wait(5_000)
    const fast = await trial.connect('fast', { filter: GROUP })
    await trial.wait(3_000)
    expect(fast.done.length).toBeGreaterThan(0.6 * limit - 200)
  })

  test.each(
    fewerInCi<[Habits, number, number]>([
      [{ filter: GROUP }, 10, 700],
      [{}, 10, 700],
      [{}, 60, 7_000],
    ]),
  )('so that %o can read a PINGRESP within half a keep-alive of %i s', async (habits, keepAliveSeconds, count) => {
    const trial = await ConsumerTrial.start(1, { queueMessagesMax: Math.round(count / 0.7) })
    const consumer = await trial.connect('c', { ...habits, workMs: 50, keepAliveSeconds })
    await trial.publish(count)
    await publishBursts(trial, 24 * keepAliveSeconds, 24)
    expect(consumer.client.closed).toBe(false)
    expect(50 * consumer.heldMax).toBeLessThan(400 * keepAliveSeconds)
  })
})
