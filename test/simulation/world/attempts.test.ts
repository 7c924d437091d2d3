/** Attempts, acknowledgement timeouts and dead letters of a declared group, on a simulated cluster. */
import { describe, expect, test } from 'vitest'
import type { GroupSettings } from '../../../src/domain/group-settings.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { DeadLetterAdmin, groupSource } from '../../../src/features/dead-letters/admin.ts'
import { fewerInCi } from '../../suite/long.ts'
import { seeds } from '../simulator/seeds.ts'
import { ConsumerTrial, type Habits, type TrialConsumer } from './consumer-trial.ts'
import { checkDisk } from './disks.ts'
import { divide, partitionKey, splitAt } from './partitions.ts'
import { TENANT } from './scripted-client.ts'

const GROUP = { tenant: TENANT as TenantId, group: 'jobs', filter: 'data', ordered: false }
const FILTER = '$share/jobs/data'
const WORKER: Habits = { filter: FILTER, clean: true }
const ORDERS = ['publisher', 'none'] as const
const VARIANTS = ORDERS.flatMap((orderKey) => [true, false].map((clean) => ({ orderKey, clean })))
const BAD = 5
const isBad = (job: number) => job === BAD
const upTo = (length: number) => Array.from({ length }, (_, i) => i)

/** For `omits`: each connection hangs from the bad job on. */
function hangsOn(bad: number): (job: number, nth: number) => boolean {
  let isHung = false
  return (job, nth) => (isHung = job === bad || (isHung && nth > 1))
}

async function setUp(settings: Partial<GroupSettings> = {}) {
  const trial = await ConsumerTrial.start()
  const { world } = trial.it
  const parts = () => trial.it.up[0]!.node!.dataPlane.parts
  const declare = (name: string, filter: string) =>
    world.resolve(parts().groups.create(GROUP.tenant, name, { filter, attemptsMax: 3, ...settings }))
  await declare('jobs', 'data')
  const admin = () => new DeadLetterAdmin(parts().inbox.deadLetters, world.clock)
  const list = (after = 0, limit = 1_000) => world.resolve(admin().list(groupSource(GROUP), { after, limit }, true))
  const dead = async () => (await list()).deadLetters.map(({ message }) => Number(message.payload))
  const untilDead = async (count: number, msMax = 100_000) => {
    for (let polls = 0; polls < msMax / 200 && (await dead()).length < count; polls++) await trial.wait(200)
  }
  const deliveriesOf = (job: number) => trial.attempts.filter(({ id }) => id === job)
  const damage = async () => {
    await trial.wait(1_000)
    return trial.it.up.flatMap((machine) => checkDisk(machine) ?? [])
  }
  return { trial, world, parts, declare, admin, list, dead, untilDead, deliveriesOf, damage }
}

describe('a job that crashes its worker', () => {
  test.each(fewerInCi(VARIANTS))('is the only dead letter of a crash loop: %o', async ({ orderKey, clean }) => {
    const { trial, list, damage } = await setUp({ orderKey })
    await trial.publish(100)
    // The crash also loses the acknowledgements of the jobs before it.
    const starts = trial.supervise(() => 'w', { ...WORKER, clean, workMs: 2, lateMs: 7, crashesOn: isBad })
    await trial.msUntil(99)
    expect((await list()).deadLetters).toMatchObject([
      { attempts: 3, reason: 'connection-lost', client: 'w', message: { payload: '5' } },
    ])
    expect(starts).toHaveLength(6)
    const ofItsKey = [...trial.done].filter((job) => job % 10 === BAD)
    expect(ofItsKey).toEqual([15, 25, 35, 45, 55, 65, 75, 85, 95])
    expect(await damage()).toEqual([])
  })

  test.each(fewerInCi(VARIANTS))('crashes 6 of 12 workers: %o', async ({ orderKey, clean }) => {
    const { trial, dead, untilDead, deliveriesOf } = await setUp({ orderKey })
    for (const n of upTo(12)) {
      const habits = { ...WORKER, clean, workMs: 10, crashesOn: isBad, machine: trial.it.up[n % 3]! }
      trial.supervise((start) => `w${n}-${start}`, habits, 500)
    }
    await trial.wait(500)
    await trial.publish(300)
    await untilDead(1)
    await trial.msUntil(299)
    expect(await dead()).toEqual([BAD])
    expect(deliveriesOf(BAD)).toHaveLength(6)
    if (orderKey === 'none') return
    expect(deliveriesOf(15).at(-1)!.startedMs).toBeGreaterThan(deliveriesOf(BAD).at(-1)!.worker.endedMs)
  })

  test("is isolated from other partitions, and from the worker's other group", async () => {
    const { trial, world, declare, dead, deliveriesOf } = await setUp({ attemptsMax: 1 })
    await declare('more', 'other')
    await world.resolve(divide(trial.leader.node!, TENANT, FILTER, 0, 0))
    await trial.publish(40)
    await trial.publish(200, 4_000, { topicOf: () => 'other' })
    for (const start of upTo(4)) {
      const worker = await trial.connect('w', { filter: FILTER, workMs: 30, parallel: 64, crashesOn: isBad })
      if (start === 0) await world.resolve(worker.client.subscribe('$share/more/other', 1))
      if (start < 3) await world.resolve(worker.ended)
      await trial.wait(50)
    }
    await trial.msUntil(239)
    expect(await dead()).toEqual([BAD])
    const last = deliveriesOf(BAD).at(-1)!
    const beside = trial.attempts.filter((each) => each.worker === last.worker && each.acknowledgedMs > last.receivedMs)
    expect(beside.map(({ id }) => id)).toEqual([BAD])
  })

  test('becomes a dead letter if it runs for longer than its first isolation', { tags: 'long' }, async () => {
    const { trial, dead, untilDead } = await setUp({ attemptsMax: 1 })
    await trial.publish(3, 10)
    trial.supervise(() => 'w', { ...WORKER, workMs: 15_000, crashesOn: (job) => job === 0 })
    await untilDead(1)
    await trial.msUntil(2)
    expect(await dead()).toEqual([0])
  })
})

test('the jobs of a killed worker run in parallel on the next one', async () => {
  const { trial } = await setUp()
  const habits = { ...WORKER, workMs: 2_000, parallel: 32 }
  const killed = await trial.connect('killed', habits)
  await trial.publish(32)
  await trial.wait(100)
  expect(killed.heldMax).toBe(32)
  killed.client.leave('cut')
  await trial.connect('next', habits)
  expect(await trial.msUntil()).toBeLessThan(2_500)
})

test('all jobs are kept if one crashes a worker that acknowledges only full batches', { tags: 'long' }, async () => {
  const { trial, dead } = await setUp({ attemptsMax: 1 })
  await trial.publish(40)
  const starts = trial.supervise(() => 'w', { ...WORKER, batch: 10, crashesOn: isBad })
  await trial.wait(20_000)
  expect(starts.length).toBeGreaterThan(2)
  expect(await dead()).toEqual([])
})

test.each(fewerInCi(ORDERS))('a bad job is found among batches that have a time limit: %s', async (orderKey) => {
  const { trial, dead } = await setUp({ orderKey, ackTimeoutSeconds: 1, attemptsMax: 2 })
  await trial.publish(40)
  trial.supervise(() => 'w', { ...WORKER, batch: 10, batchMs: 50, workMs: 2, crashesOn: isBad })
  await trial.msUntil(39)
  expect(await dead()).toEqual([BAD])
})

describe('a queue that keeps receiving jobs', () => {
  test.each(fewerInCi([2, 3]))('catches up after a window of jobs has lost %i connections', async (losses) => {
    const { trial } = await setUp({ orderKey: 'none' })
    const habits = { ...WORKER, workMs: 1_000, parallel: 32 }
    await trial.publish(32)
    for (const n of upTo(losses)) {
      const killed = await trial.connect(`killed${n}`, { ...WORKER, omits: () => true })
      await trial.it.world.runUntil(() => killed.heldMax === 32, 100_000)
      killed.client.leave('cut')
      await trial.wait(100)
    }
    await trial.connect('w', habits)
    await trial.publish(250, 25)
    await trial.msUntil()
    expect(trial.done.size).toBe(282)
  })

  test.each(fewerInCi([1, 3]))('sets aside a job that crashes its %i workers', async (workers) => {
    const { trial, dead } = await setUp({ orderKey: 'none', messagesMax: 100, dropPolicy: 'newest' })
    await trial.publish(100)
    const habits = { ...WORKER, workMs: 600, lateMs: 50, parallel: 32, crashesOn: isBad }
    for (const n of upTo(workers)) trial.supervise(() => `w${n}`, habits)
    for (let n = 0; n < 30 && (await dead()).length === 0; n++) await trial.publish(40 * workers, 40 * workers)
    expect(await dead()).toEqual([BAD])
  })
})

describe('no job becomes a dead letter', () => {
  test.each(fewerInCi(ORDERS))('when a deployment kills each of 20 pods, its holder first: %s', async (orderKey) => {
    const { trial, dead } = await setUp({ orderKey, attemptsMax: 1 })
    const habits = { ...WORKER, workMs: 3_000 }
    const old: TrialConsumer[] = []
    for (const n of upTo(20)) old.push(await trial.connect(`old${n}`, habits))
    await trial.wait(100)
    await trial.publish(1)
    while (old.length > 0) {
      await trial.wait(50)
      old.sort((a, b) => a.worker.held - b.worker.held)
      old.pop()!.client.leave('cut')
      await trial.wait(50)
      await trial.connect(`new${old.length}`, habits)
    }
    await trial.msUntil()
    expect(await dead()).toEqual([])
  })

  test('when its worker disconnects, or its node stops or dies', async () => {
    const { trial, world, dead, deliveriesOf } = await setUp({ attemptsMax: 1 })
    const { it, follower } = trial
    await trial.publish(1)
    const ends: ((worker: TrialConsumer) => unknown)[] = [
      ({ client }) => client.leave('cut'),
      ({ client }) => client.leave('cut'),
      ({ client }) => client.leave('disconnect'),
      async () => {
        await world.resolve(it.stop(follower))
        it.start(follower)
        await it.untilReady()
      },
      () => it.crash(follower),
    ]
    for (const [n, end] of ends.entries()) {
      const worker = await trial.connect(`w${n}`, { ...WORKER, omits: () => true })
      await world.runUntil(() => deliveriesOf(0).length > n, 30_000)
      await end(worker)
    }
    await trial.connect('last', { ...WORKER, machine: trial.leader })
    await trial.msUntil()
    expect(await dead()).toEqual([])
  })

  test.each(ORDERS)('when one of two workers crashes on every job: %s', { tags: 'long' }, async (orderKey) => {
    const { trial, dead } = await setUp({ orderKey, window: 2 })
    await trial.connect('sound', { ...WORKER, workMs: 100 })
    trial.supervise(() => 'broken', { ...WORKER, crashesOn: () => true }, 20)
    await trial.publish(20)
    await trial.msUntil()
    expect(await dead()).toEqual([])
  })

  test.each(
    fewerInCi([
      { ackTimeoutSeconds: 1, habits: { batch: 10 } },
      { ackTimeoutSeconds: 0, habits: { batch: 10 } },
      { ackTimeoutSeconds: 1, habits: { batch: 10, batchMs: 200 } },
    ]),
  )('when a worker that acknowledges in batches gets suspects: %o', async ({ ackTimeoutSeconds, habits }) => {
    const { trial, dead } = await setUp({ ackTimeoutSeconds, attemptsMax: 1 })
    await trial.publish(100)
    for (const id of ['first', 'second']) {
      const killed = await trial.connect(id, { ...WORKER, omits: () => true })
      await trial.wait(100)
      killed.client.leave('cut')
      await trial.wait(100)
    }
    const worker = await trial.connect('w', { ...WORKER, ...habits })
    expect(await trial.msUntil()).toBeLessThan(12_000)
    expect(worker.done).toHaveLength(100)
    expect(await dead()).toEqual([])
  })
})

describe('the acknowledgement timeout', () => {
  test.each(fewerInCi([4, 1]))('spares the jobs that wait at a worker with %i threads', async (parallel) => {
    const { trial } = await setUp({ ackTimeoutSeconds: 1 })
    await trial.publish(32)
    await trial.connect('w', { ...WORKER, parallel, workMs: [100, 800] })
    await trial.msUntil()
    expect(trial.attempts).toHaveLength(32)
  })

  test.each(fewerInCi([1, 32].flatMap((window) => VARIANTS.map((variant) => ({ window, ...variant })))))(
    'uses up the attempts of jobs that the only worker omits: %o',
    async ({ orderKey, window, clean }) => {
      const { trial, list, untilDead, damage } = await setUp({ orderKey, window, ackTimeoutSeconds: 1, attemptsMax: 2 })
      const starts = trial.supervise(() => 'w', { ...WORKER, clean, omits: (job) => job === 5 || job === 9 })
      await trial.publish(50, 100)
      await untilDead(1)
      // A success ends the pause between dead letters.
      await trial.publish(1)
      await untilDead(2)
      await trial.msUntil(49)
      const failure = { attempts: expect.toSatisfy((count: number) => count >= 2), reason: 'ack-timeout' }
      expect((await list()).deadLetters).toMatchObject(
        ['5', '9'].map((payload) => ({ message: { payload }, ...failure })),
      )
      expect(starts.flatMap(({ done }) => done)).toHaveLength(49)
      expect(await damage()).toEqual([])
    },
  )

  test.each(
    fewerInCi([
      { orderKey: 'publisher', bad: 0, batch: 1 },
      { orderKey: 'none', bad: 0, batch: 1 },
      { orderKey: 'none', bad: BAD, batch: 3 },
      { orderKey: 'none', bad: 19, batch: 1 },
      { orderKey: 'topic', bad: BAD, batch: 1 },
    ] as const),
  )('blames only the job on which a worker hangs, and disconnects it: %o', async ({ orderKey, bad, batch }) => {
    const { trial, dead, untilDead } = await setUp({ orderKey, ackTimeoutSeconds: 1, attemptsMax: 1, window: 8 })
    await trial.publish(20, 100)
    trial.supervise(() => 'w', { ...WORKER, batch, batchMs: 50, omits: hangsOn(bad) })
    await trial.msUntil(19)
    await untilDead(1)
    expect(await dead()).toEqual([bad])
  })

  test.each(fewerInCi(VARIANTS))("gives a hung worker's jobs to another one: %o", async ({ orderKey, clean }) => {
    const { trial, dead } = await setUp({ orderKey, ackTimeoutSeconds: 1, attemptsMax: 1 })
    const hung = await trial.connect('hung', { ...WORKER, clean, omits: () => true })
    await trial.connect('sound', { ...WORKER, clean })
    await trial.publish(100)
    expect(await trial.msUntil()).toBeLessThan(2_000)
    expect(hung.heldMax).toBeGreaterThan(0)
    expect(await dead()).toEqual([])
  })

  test('disconnects a worker whose Receive Maximum is used up by jobs that timed out', { tags: 'long' }, async () => {
    const { trial, dead } = await setUp({ ackTimeoutSeconds: 1, attemptsMax: 1 })
    await trial.publish(10, 100)
    const starts = trial.supervise(() => 'w', { ...WORKER, window: 1, omits: isBad })
    await trial.msUntil(9)
    expect(await dead()).toEqual([BAD])
    expect(starts).toHaveLength(3)
  })

  test('ends an omitted job although the next one crashes the worker', { tags: 'long' }, async () => {
    const { trial, dead, untilDead } = await setUp({ ackTimeoutSeconds: 1, attemptsMax: 1 })
    await trial.publish(3, 100)
    trial.supervise(() => 'w', { ...WORKER, omits: (job) => job === 0, crashesOn: (job) => job === 1 })
    await untilDead(2)
    await trial.msUntil(1)
    expect(await dead()).toEqual([0, 1])
  })

  test('deletes a dead letter whose acknowledgement arrives late', { tags: 'long' }, async () => {
    const { trial, dead, untilDead } = await setUp({ ackTimeoutSeconds: 1, attemptsMax: 1, window: 1 })
    await trial.connect('w', { ...WORKER, workMs: 4_000 })
    await trial.publish(1)
    await untilDead(1)
    expect(await dead()).toEqual([0])
    await trial.msUntil()
    await trial.wait(300)
    expect(await dead()).toEqual([])
  })
})

describe('dead letters', () => {
  test.each(fewerInCi(ORDERS))(
    'return to their places after all jobs have failed for a while: %s',
    async (orderKey) => {
      const { trial, world, admin, dead } = await setUp({ orderKey, attemptsMax: 1 })
      await trial.publish(50, 100)
      for (const n of upTo(7)) {
        await world.resolve((await trial.connect(`w${n}`, { ...WORKER, workMs: 20, crashesOn: () => true })).ended)
        await trial.wait(50)
      }
      expect(await dead()).toEqual([0])
      expect(await world.resolve(admin().retry(groupSource(GROUP), null))).toMatchObject({ retried: 1 })
      const worker = await trial.connect('repaired', WORKER)
      await trial.msUntil()
      // The jobs that have stepped aside follow those of other keys.
      const byKey = (a: number, b: number) => (a % 10) - (b % 10) || (orderKey === 'none' ? a - b : 0)
      expect(worker.done[0]).toBe(0)
      expect([...worker.done].sort(byKey)).toEqual(upTo(50).sort(byKey))
    },
  )

  test('keep rejected jobs through a division, a split and a restart, and end with the group', async () => {
    const { trial, world, parts, admin, list, dead, untilDead, damage } = await setUp()
    const { it } = trial
    const { client } = await trial.connect('w', { ...WORKER, version: 5 })
    client.onPublish = ({ messageId }) => client.send({ cmd: 'puback', messageId: messageId!, reasonCode: 0x80 })
    await trial.publish(10)
    await world.resolve(divide(trial.leader.node!, TENANT, FILTER, 0, 0))
    await trial.publish(20)
    await untilDead(30)
    await world.resolve(splitAt(it, partitionKey(TENANT, FILTER, 1)))
    const machines = it.up
    for (const machine of machines) it.crash(machine)
    for (const machine of machines) it.start(machine)
    await it.untilReady()
    expect(await damage()).toEqual([])

    const { deadLetters } = await list()
    expect(deadLetters).toMatchObject(upTo(30).map(() => ({ attempts: 1, reason: 'rejected', client: 'w' })))
    const paged = []
    for (let next: string | null = '0'; next !== null;) {
      const page = await list(Number(next), 7)
      paged.push(...page.deadLetters)
      next = page.next
    }
    expect(paged).toEqual(deadLetters)

    const last = deadLetters.at(-1)!
    expect(last.sequence).toBeGreaterThan(10 ** 13)
    expect(await world.resolve(admin().delete(groupSource(GROUP), 1))).toEqual({ deleted: 1 })
    await expect(world.resolve(admin().retry(groupSource(GROUP), 1))).rejects.toThrow(
      'Group "jobs" has no dead letter 1',
    )
    expect(await world.resolve(admin().retry(groupSource(GROUP), last.sequence))).toMatchObject({ retried: 1 })
    const worker = await trial.connect('next', WORKER)
    await trial.msUntil(1)
    expect(worker.done).toEqual([Number(last.message.payload)])
    expect(await dead()).toHaveLength(28)

    await world.resolve(parts().groups.delete(GROUP.tenant, 'jobs'))
    expect(await damage()).toEqual([])
    expect(parts().inbox.stats()).toMatchObject({ queuedMessages: 0, queuedBytes: 0 })
  })
})

test.each(seeds(12))(
  'with random workers, exactly the bad jobs become dead letters: seed %i',
  { tags: 'long' },
  async (seed) => {
    const orderKey = ORDERS[seed % 2]!
    const { trial, world, dead, untilDead, damage } = await setUp({
      orderKey,
      ackTimeoutSeconds: 2,
      window: [32, 4, 1][seed % 3]!,
    })
    const { random } = world
    for (const _ of upTo(seed * 7)) random.float()
    const bad = upTo(4).map((n) => n * 60 + random.below(60))
    const pods = upTo(1 + (seed % 5)).map((n) => {
      const habits: Habits = {
        filter: FILTER,
        clean: random.below(2) === 0,
        machine: trial.it.up[n % 3]!,
        workMs: [1, 40],
        parallel: 1 + random.below(4),
        lateMs: random.below(10),
        batch: 1 + random.below(3),
        batchMs: 30,
        crashesOn: (job) => job === bad[0] || job === bad[2],
        omits: (job) => job === bad[1] || job === bad[3],
      }
      return trial.supervise(() => `w${n}`, habits, 50 + random.below(500))
    })
    for (const step of upTo(6)) {
      await trial.publish(50, 100)
      if (step === 2) await world.resolve(divide(trial.leader.node!, TENANT, FILTER, 0, 0))
      pods[random.below(pods.length)]!.at(-1)!.client.leave('cut')
    }
    await trial.msUntil(300 - bad.length)
    // No job succeeds any more, so each further dead letter waits for a pause: one, two and four minutes.
    await untilDead(bad.length, 100_000 + 7 * 60_000)
    expect((await dead()).sort((a, b) => a - b)).toEqual(bad)
    expect(await damage()).toEqual([])
  },
)
