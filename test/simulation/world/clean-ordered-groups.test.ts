/** The queue that an undeclared ordered group gets for its clean members. */
import { expect, test } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { ConsumerTrial, type Habits, TrialConsumer } from './consumer-trial.ts'
import { checkDisk } from './disks.ts'
import { TENANT } from './scripted-client.ts'

const tenant = TENANT as TenantId
const clean: Habits = { filter: '$oshare/g/data', clean: true, window: 10 }
const long = { tags: 'long' } as const

function hasQueue({ leader }: ConsumerTrial): boolean {
  return leader.node!.dataPlane.parts.routes.groupQueues!.list(tenant).length > 0
}

async function expectAllDone(trial: ConsumerTrial): Promise<void> {
  await trial.msUntil()
  expect(trial.done.size).toBe(trial.published)
  await trial.wait(2_000) // The check needs all applied writes on disk.
  expect(trial.it.up.map(checkDisk).filter(Boolean)).toEqual([])
}

test('keeps the order while workers are replaced, and ends with the last one', async () => {
  const trial = await ConsumerTrial.start()
  const habits = { ...clean, workMs: 200 }
  const first = await trial.connect('w0', habits)
  await trial.publish(20)
  const second = await trial.connect('w1', { ...habits, machine: trial.leader })
  await trial.publish(10)
  await first.stop()
  await expectAllDone(trial)
  expect(trial.disorder()).toEqual([])

  await trial.publish(10)
  await second.stop()
  await trial.wait(200)
  expect(hasQueue(trial)).toBe(false)
  const next = await trial.connect('w2', clean)
  await trial.publish(1)
  await trial.wait(200)
  expect([hasQueue(trial), next.done]).toEqual([true, [40]])
})

test('keeps serving its only worker after the timeout, until another one joins', long, async () => {
  const trial = await ConsumerTrial.start(1, { groupSilenceSecondsMax: 2 })
  const only = await trial.connect('w0', { ...clean, omits: (job) => job === 0 })
  await trial.publish(1)
  await trial.wait(7_000)
  await trial.publish(3)
  await trial.wait(7_000)
  expect([only.done, trial.attempts.length]).toEqual([[1, 2, 3], 4])
  await trial.connect('w1', clean)
  await expectAllDone(trial)
})

test.each(['resumes', 'leaves', 'dies'])('lasts until a silent worker %s', long, async (end) => {
  const trial = await ConsumerTrial.start(1, { groupSilenceSecondsMax: 2 })
  const silent = await trial.connect('w0', clean)
  silent.worker.pause()
  await trial.publish(10)
  const other = await trial.connect('w1', clean)
  await trial.wait(6_000)
  await other.stop()
  await trial.publish(20)
  await trial.wait(35_000)
  expect(hasQueue(trial)).toBe(true)
  if (end === 'resumes') {
    silent.worker.resume()
    return expectAllDone(trial)
  }
  if (end === 'leaves') silent.client.leave('cut')
  else trial.it.crash(trial.follower)
  await trial.wait(end === 'leaves' ? 1_000 : 60_000)
  const next = await trial.connect('w2', { ...clean, machine: trial.leader })
  await trial.publish(1)
  await trial.wait(1_000)
  expect([hasQueue(trial), next.done]).toEqual([true, [30]])
})

test('keeps its backlog for a while after the node of its only worker has died', long, async () => {
  const trial = await ConsumerTrial.start()
  await trial.connect('w0', { ...clean, workMs: 500 })
  await trial.publish(50)
  trial.it.crash(trial.follower)
  await trial.wait(25_000)
  expect(trial.done.size).toBeLessThan(50)
  await trial.connect('w1', { ...clean, machine: trial.leader })
  await expectAllDone(trial)
})

test('is created later if that fails, and messages are delivered meanwhile', long, async () => {
  const trial = await ConsumerTrial.start()
  const { routes } = trial.follower.node!.dataPlane.parts
  const { createGroupQueue } = routes
  routes.createGroupQueue = () => Promise.reject(new BrokerError('UNAVAILABLE', 'No quorum'))
  await trial.connect('w0', clean)
  await trial.publish(10)
  await expectAllDone(trial)
  expect(hasQueue(trial)).toBe(false)
  routes.createGroupQueue = createGroupQueue
  await trial.publish(100, 50)
  await expectAllDone(trial)
  expect([hasQueue(trial), trial.disorder()]).toEqual([true, []])
})

test('does not let simultaneous subscriptions exceed their quota', long, async () => {
  const trial = await ConsumerTrial.start(1, { sharedSubscriptionsMax: 1 })
  const workers = ['a', 'b'].map((id) => new TrialConsumer(trial, id, { ...clean, filter: `$oshare/${id}/data` }))
  await trial.wait(1_000)
  await trial.publish(1)
  await expectAllDone(trial)
  expect(workers.flatMap(({ done }) => done)).toEqual([0])
})

test('follows the settings', long, async () => {
  const trial = await ConsumerTrial.start()
  await trial.connect('w0', { ...clean, filter: '$share/g/data' })
  for (const [orderedGroups, forceTransient, expected] of [
    [['g'], true, false],
    [['g'], false, true],
    [[], false, false],
  ] as const) {
    for (const { node } of trial.it.up)
      node!.settings.set(tenant, { orderedGroups: [...orderedGroups], forceTransient })
    await trial.publish(30, 10)
    await expectAllDone(trial)
    expect(hasQueue(trial)).toBe(expected)
  }
})

test('is not created if the tenant turns it off', async () => {
  const trial = await ConsumerTrial.start(1, { queueOrderedGroups: false })
  await trial.connect('w0', clean)
  await trial.publish(3)
  await expectAllDone(trial)
  expect(hasQueue(trial)).toBe(false)
})
