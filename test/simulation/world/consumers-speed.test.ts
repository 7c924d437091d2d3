/** A connected consumer is limited only by its own speed. All times are simulated. */
import { describe, expect, test } from 'vitest'
import { fewerInCi } from '../../suite/long.ts'
import { ConsumerTrial, type Habits } from './consumer-trial.ts'

async function drainMs(apartMs: number, count: number, habits: Habits): Promise<number> {
  const trial = await ConsumerTrial.start(apartMs)
  await trial.register('c', habits)
  await trial.publish(count, 4_000, { qos: habits.qos ?? 1 })
  const consumer = await trial.connect('c', habits)
  const tookMs = await trial.msUntil()
  expect(consumer.client.got).toHaveLength(count)
  return tookMs
}

describe.each(fewerInCi(['data', '$share/g/data']))('a subscriber of %s', (filter) => {
  test.each(
    fewerInCi<[number, number, number]>(
      [
        [1, 1, 1_000],
        [40, 20, 2_000],
        [1, 20, 300],
      ],
      2,
    ),
  )('drains a backlog, with nodes %i ms apart and a window of %i', async (apartMs, window, msMax) => {
    expect(await drainMs(apartMs, 4_000, { filter, window })).toBeLessThan(msMax)
  })

  test('waits for one commit per window at QoS 2', async () => {
    expect(await drainMs(40, 400, { filter, window: 20, qos: 2 })).toBeLessThan((400 / 20 + 4) * 175)
  })

  test.each([
    [{ batch: 1_000 }, filter === 'data' ? 900 : 3_500],
    [{ lateMs: 200 }, 1_000],
    [{ lateMs: 500 }, filter === 'data' ? 1_800 : 2_300],
    [{ lateMs: 3_000 }, filter === 'data' ? 8_000 : 15_000],
  ])('keeps its rate if it acknowledges with %o', { tags: 'long' }, async (habits, msMax) => {
    expect(await drainMs(1, 3_000, { filter, ...habits })).toBeLessThan(msMax)
  })

  test('is up to date within a second after its queue has overflowed in a pause', { tags: 'long' }, async () => {
    const trial = await ConsumerTrial.start(1, { queueMessagesMax: 1_000 })
    const consumer = await trial.connect('c', { filter, window: 20 })
    consumer.pausedUntilMs = trial.it.world.elapsedMs + 1_000
    await trial.publish(9_000, 6_000)
    await trial.wait(50)
    expect(consumer.done.filter((payload) => payload >= 6_000)).toHaveLength(3_000)
  })

  test.each([
    ['expired', { properties: { messageExpiryInterval: 1 } }],
    ['too large', { bytes: 300 }],
  ])('passes messages that are %s in bulk', { tags: 'long' }, async (_reason, options) => {
    const trial = await ConsumerTrial.start()
    const habits = { filter, window: 1, packetBytesMax: 200 }
    await trial.register('c', habits)
    await trial.publish(3_000, 4_000, options)
    await trial.publish(1)
    await trial.wait(2_000)
    const consumer = await trial.connect('c', habits)
    expect(await trial.msUntil(1)).toBeLessThan(300)
    expect(consumer.done).toEqual([3_000])
  })

  test('holds about two seconds of work, so that a PINGRESP is not stuck behind its backlog', async () => {
    const trial = await ConsumerTrial.start()
    await trial.register('c', { filter })
    await trial.publish(1_000)
    const consumer = await trial.connect('c', { filter, workMs: 20 })
    expect(await trial.msUntil()).toBeLessThan(20_100)
    expect(consumer.heldMax).toBeLessThan(120)
  })

  test('goes on after omitting more PUBACKs than its window and its byte limit hold', { tags: 'long' }, async () => {
    const trial = await ConsumerTrial.start()
    await trial.connect('c', { filter, omits: (payload) => payload % 4 === 1 })
    await trial.publish(400, 100, { bytes: 20_000 })
    expect(await trial.msUntil(300)).toBeLessThan(1_000)
  })
})

describe.each(
  fewerInCi([
    ['with a queue', false],
    ['of clean sessions', true],
  ]),
)('a group %s', (_kind, clean) => {
  const member = { filter: '$share/g/data', clean }

  test('gives nothing more to a member that hangs', async () => {
    const trial = await ConsumerTrial.start()
    const hung = await trial.connect('hung', { ...member, omits: () => true, machine: trial.leader })
    for (const id of 'abc') await trial.connect(id, { ...member, workMs: 20 })
    await trial.publish(100, 100)
    const held = hung.client.got.length
    await trial.publish(500, 100)
    await trial.msUntil(600 - held)
    expect(held).toBeLessThanOrEqual(32)
    expect(hung.client.got).toHaveLength(held)
  })

  test.each(['$share', '$oshare'])(
    'takes messages back from a silent %s member with ackTimeoutSeconds',
    async (kind) => {
      const trial = await ConsumerTrial.start(1, { ackTimeoutSeconds: 3 })
      const filter = `${kind}/g/data`
      const hung = await trial.connect('hung', { filter, clean, omits: () => true })
      const worker = await trial.connect('a', { filter, clean, workMs: 20 })
      await trial.publish(50)
      const tookMs = await trial.msUntil()
      expect(tookMs).toBeGreaterThan(2_900)
      expect(tookMs).toBeLessThan(6_000)
      expect([hung.client.closed, worker.done.length]).toEqual([false, 50])
    },
  )

  test('keeps serving its only member after a timeout', async () => {
    const trial = await ConsumerTrial.start(1, { ackTimeoutSeconds: 1 })
    await trial.connect('a', { ...member, omits: (payload) => payload === 0 })
    await trial.publish(1)
    await trial.wait(5_000)
    await trial.publish(100)
    expect(await trial.msUntil(100)).toBeLessThan(1_500)
  })

  test('fills the batches of all its members', { tags: 'long' }, async () => {
    const trial = await ConsumerTrial.start()
    const members = [
      await trial.connect('a', { ...member, batch: 1_000 }),
      await trial.connect('b', { ...member, batch: 1_000 }),
    ]
    await trial.publish(5_000, 2_000)
    expect(await trial.msUntil(4_000)).toBeLessThan(1_000)
    expect(Math.min(...members.map(({ done }) => done.length))).toBeGreaterThan(0)
  })
})

test('workers that join later share the backlog of a group', async () => {
  const trial = await ConsumerTrial.start()
  const habits = { filter: '$share/g/data', workMs: 20 }
  await trial.register('w0', habits)
  await trial.publish(1_500)
  await trial.connect('w0', habits)
  await trial.wait(1_000)
  for (let i = 1; i < 8; i++) await trial.connect(`w${i}`, habits)
  expect(await trial.msUntil()).toBeLessThan(5_000)
})

test('messages that were fetched for a member but not sent go to another one', async () => {
  const trial = await ConsumerTrial.start()
  const habits = { filter: '$share/g/data', window: 1 }
  await trial.register('a', habits)
  await trial.publish(2_000)
  await trial.connect('a', { ...habits, omits: (payload) => payload >= 1_000 })
  await trial.msUntil(990)
  const other = await trial.connect('b', habits)
  expect(await trial.msUntil(1_999)).toBeLessThan(1_500)
  expect(new Set(other.done).size).toBe(other.done.length)
})

test('a new member of an ordered group does not overtake the read-ahead of another', async () => {
  const trial = await ConsumerTrial.start()
  const habits = { filter: '$oshare/g/data', window: 1, workMs: 2 }
  await trial.register('a', habits)
  await trial.publish(2_000)
  await trial.connect('a', habits)
  await trial.msUntil(300)
  const other = await trial.connect('b', habits)
  await trial.msUntil()
  expect(other.done.length).toBeGreaterThan(100)
  for (let publisher = 0; publisher < 10; publisher++) {
    const payloads = [...trial.done].filter((payload) => payload % 10 === publisher)
    expect(payloads).toEqual(payloads.toSorted((a, b) => a - b))
  }
})

test('an ordered group keeps its order when a member that was behind reconnects', async () => {
  const trial = await ConsumerTrial.start()
  const habits = { filter: '$oshare/g/data', window: 1, workMs: 2 }
  await trial.connect('a', habits)
  const behind = await trial.connect('b', { ...habits, workMs: 100 })
  await trial.publish(2_000)
  behind.client.leave('disconnect')
  await trial.wait(250)
  await trial.connect('b', habits)
  await trial.msUntil()
  const byPublisher = [...trial.done].toSorted((a, b) => (a % 10) - (b % 10))
  expect(byPublisher).toEqual(Array.from({ length: 2_000 }, (_, i) => 10 * (i % 200) + Math.floor(i / 200)))
})

test('a paused member of an ordered group does not block a new one, and the order holds', async () => {
  const trial = await ConsumerTrial.start()
  const habits = { filter: '$oshare/g/data', window: 1, workMs: 2 }
  await trial.register('a', habits)
  await trial.publish(1_000)
  const paused = await trial.connect('a', habits)
  await trial.msUntil(300)
  paused.pausedUntilMs += 10_000
  await trial.wait(100)
  const before = [...paused.client.got]
  const other = await trial.connect('b', habits)
  expect(await trial.msUntil(400)).toBeLessThan(2_000)
  await trial.msUntil()
  const arrived = [...before, ...other.client.got, ...paused.client.got.slice(before.length)].map(Number)
  const byPublisher = arrived.toSorted((a, b) => (a % 10) - (b % 10))
  expect(byPublisher).toEqual(Array.from({ length: 1_000 }, (_, i) => 10 * (i % 100) + Math.floor(i / 100)))
})

test.each(['$share', '$oshare'])(
  'a %s job that takes longer than ackTimeoutSeconds ends with its PUBACK',
  async (kind) => {
    const trial = await ConsumerTrial.start(1, { ackTimeoutSeconds: 2 })
    const worker = await trial.connect('a', { filter: `${kind}/g/data`, window: 1, workMs: 5_000 })
    await trial.publish(5)
    await trial.msUntil()
    expect(worker.done).toHaveLength(5)
  },
)

test('a member that has omitted a PUBACK keeps its share', { tags: 'long' }, async () => {
  const trial = await ConsumerTrial.start()
  const habits = { filter: '$share/g/data', workMs: 200 }
  await trial.connect('a', { ...habits, omits: (payload) => payload === 0 })
  await trial.publish(2, 10)
  await trial.connect('b', habits)
  await trial.wait(3_000)
  await trial.publish(24)
  expect(await trial.msUntil(25)).toBeLessThan(2_800)
})

test('an omitted PUBACK does not stop a session when its packet id comes round again', { tags: 'long' }, async () => {
  const trial = await ConsumerTrial.start()
  const consumer = await trial.connect('c', { qos: 2, omits: (payload) => payload === 5 || payload === 500 })
  await trial.publish(33_000, 20_000)
  expect(await trial.msUntil(32_998)).toBeLessThan(200)
  expect(consumer.client.closed).toBe(false)

  // A QoS 2 message cannot take another id, so the client must reconnect.
  await trial.publish(500, 4_000, { qos: 2 })
  await trial.wait(1_000)
  expect(consumer.client.closed).toBe(true)
  const resumed = await trial.connect('c', { qos: 2 })
  await trial.msUntil()
  expect(resumed.done.slice(0, 2)).toEqual([5, 500])
  expect(consumer.done.length + resumed.done.length).toBe(33_500)
})
