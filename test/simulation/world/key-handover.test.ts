/** Ordered groups while their members change. Order is judged by when jobs are processed, in simulated time. */
import { expect, test } from 'vitest'
import { fewerInCi } from '../../suite/long.ts'
import { ConsumerTrial, type Habits } from './consumer-trial.ts'
import { checkDisk } from './disks.ts'
import { divide } from './partitions.ts'
import { TENANT } from './scripted-client.ts'

const filter = '$oshare/g/data'

async function expectAllInOrder(trial: ConsumerTrial): Promise<void> {
  await trial.msUntil()
  expect(trial.done.size).toBe(trial.published)
  expect(trial.disorder()).toEqual([])
}

/** Starts a worker, and gives it a backlog. */
async function busy(habits: Habits, count: number) {
  const trial = await ConsumerTrial.start()
  const first = await trial.connect('w0', habits)
  await trial.publish(count, 4_000, { qos: habits.qos ?? 1 })
  await trial.wait(300)
  return { trial, first }
}

test('a new worker joins a busy group, and the old one leaves cleanly', async () => {
  const habits = { filter, workMs: 20 }
  const { trial, first } = await busy(habits, 200)
  await trial.connect('w1', habits)
  await trial.wait(100)
  await first.stop()
  await expectAllInOrder(trial)
})

test.each(
  fewerInCi<Habits>([{ window: 10 }, {}, { window: 10, qos: 2 }, { clean: true }, { window: 10, qos: 2, clean: true }]),
)('workers with jobs of 1 s are added, with %o', async (more) => {
  const habits = { filter, workMs: 1_000, ...more }
  const { trial } = await busy(habits, more.window ? 30 : 90)
  const added = []
  for (const id of ['w1', 'w2', 'w3']) {
    added.push(await trial.connect(id, habits))
    await trial.wait(700)
  }
  await expectAllInOrder(trial)
  expect(added.flatMap(({ done }) => done).length).toBeGreaterThan(5)
})

test.each(fewerInCi(['reconnect', 'are taken over']))('members at QoS 2 %s', async (how) => {
  const habits = { filter, workMs: 20, window: 5, qos: 2 } as const
  const { trial, first } = await busy(habits, 200)
  const members = [first, await trial.connect('w1', habits)]
  for (const i of [0, 1, 0, 1]) {
    await trial.wait(200)
    if (how === 'reconnect') members[i]!.client.leave('cut')
    await trial.wait(200)
    members[i] = await trial.connect(`w${i}`, { ...habits, machine: trial.it.up[i]! })
  }
  await expectAllInOrder(trial)
})

test.each<Habits>([{}, { clean: true }, { window: 8, parallel: 4 }])(
  'a rolling deployment, with %o',
  { tags: 'long' },
  async (more) => {
    const habits: Habits = { filter, workMs: [10, 60], ...more }
    const { trial, first } = await busy({ ...habits, clean: false }, 300)
    const pods = [first, await trial.connect('w1', habits), await trial.connect('w2', habits)]
    for (let i = 3; i < 9; i++) {
      pods.push(await trial.connect(`w${i}`, { ...habits, machine: trial.it.up[i % 3]! }))
      await trial.publish(100, 300)
      await pods.shift()!.stop()
    }
    await expectAllInOrder(trial)
  },
)

test.each([
  ['leader', 1],
  ['follower', 2],
] as const)('the %s dies with its worker during a handover at QoS %i', { tags: 'long' }, async (role, qos) => {
  const trial = await ConsumerTrial.start()
  const habits = { filter, workMs: 50, window: 20, qos, machine: trial.it.up.find((each) => each !== trial[role])! }
  await trial.connect('w0', { ...habits, machine: trial[role] })
  await trial.publish(300, 4_000, { qos })
  await trial.connect('w1', habits)
  trial.it.crash(trial[role])
  await trial.wait(20_000)
  await trial.connect('w0', habits)
  await expectAllInOrder(trial)
})

test('only the key of an unfinished QoS 2 job waits for the timeout', { tags: 'long' }, async () => {
  const trial = await ConsumerTrial.start(1, { groupSilenceSecondsMax: 5 })
  const gone = await trial.connect('w0', { filter, qos: 2, window: 1, omits: () => true })
  await trial.publish(50, 100, { qos: 2 })
  gone.client.leave('cut')
  await trial.connect('w1', { filter, qos: 2 })
  await trial.wait(4_500)
  expect(trial.done.size).toBe(45)
  expect(trial.it.up.map(checkDisk)).toEqual([null, null, null])
  await trial.wait(1_500)
  expect([...trial.done].slice(45)).toEqual([10, 20, 30, 40])
})

test.each([false, true])('a queue is divided while a job takes 20 s, clean=%s', { tags: 'long' }, async (clean) => {
  const { trial, first } = await busy({ filter, workMs: 20_000, window: 10, clean }, 10)
  first.worker.habits = {}
  await trial.it.world.resolve(divide(trial.leader.node!, TENANT, filter, 0, 0))
  await trial.connect('w1', { filter, clean })
  await trial.publish(100)
  await expectAllInOrder(trial)
})
