/** A queue without a limit keeps what the broker or its consumer is too slow for. A limit that someone has set holds. */
import { expect, test } from 'vitest'
import { ConsumerTrial } from './consumer-trial.ts'

const LIMIT = { queueMessagesMax: 1_200 }

test.each([6_000, 15_000])('a fast consumer on a busy node loses nothing of a burst of %i', async (count) => {
  const trial = await ConsumerTrial.start(1, {}, 4)
  const consumer = await trial.connect('c', { window: 5, machine: trial.leader })
  await trial.publish(count, 20_000)
  await trial.msUntil()
  expect(consumer.done).toHaveLength(count)
})

test.each([
  ['slow', { window: 1, workMs: 20 }],
  ['slow with a large window', { workMs: 20 }],
  ['hung', { window: 20, omits: () => true }],
])('the limit holds for a consumer that is %s, and its publishers do not wait', async (_name, habits) => {
  const trial = await ConsumerTrial.start(1, LIMIT, 1)
  await trial.connect('c', habits)
  const startMs = trial.it.world.elapsedMs
  await trial.publish(3_000, 1_000)
  expect(trial.it.world.elapsedMs - startMs).toBeLessThan(3_100)
  expect(await trial.queued('c')).toBeLessThanOrEqual(1_200)
})

test("what arrives while the consumer's node is dead is kept", async () => {
  const trial = await ConsumerTrial.start(1, {})
  await trial.connect('c', { window: 20 })
  await trial.publish(100)
  trial.it.kill(trial.follower)
  await trial.publish(2_000, 1_000)
  await trial.wait(12_000)
  await trial.publish(500)
  await trial.connect('c', { window: 20, machine: trial.leader })
  await trial.msUntil()
  expect(trial.done.size).toBe(2_600)
})
