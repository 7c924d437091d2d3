/** A publish waits for a match lease that is only late. */
import { expect, test } from 'vitest'
import { connected } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'

test.each([
  [300, true],
  [1_000, false],
])('with round trips of %i ms, a follower acknowledges publishes: %s', async (roundTripMs, acknowledges) => {
  const it = await settledCluster(9, 3)
  const follower = it.machines.find(({ node }) => node!.ranges.led('dist').length === 0)!
  const publisher = await connected(it, follower, { id: 'publisher' })
  for (const machine of it.machines) it.slowLinks(machine, { delayMs: roundTripMs / 2, lossPercent: 0 })
  await it.world.run(5_000)
  const answer = publisher.publish('data', 'x')
  await it.world.run(10_000)
  for (const machine of it.machines) it.slowLinks(machine, null)
  const { code, tookMs } = await it.world.resolve(answer)
  expect(code).toBeLessThan(0x80)
  expect(tookMs < 10_000).toBe(acknowledges)
  expect(tookMs).toBeLessThan(13_000)
})
