/** What clients see while leases arrive late. */
import { expect, test } from 'vitest'
import { CLOSED, connected, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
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

const SERVER_UNAVAILABLE = 0x88

/** Returns a cluster whose round trips have been slow for longer than a node lease stays active. */
async function slowCluster(roundTripMs: number) {
  const it = await settledCluster(9, 3)
  const leader = it.machines.find(({ node }) => node!.ranges.led('inbox').length > 0)!
  const follower = it.machines.find((machine) => machine !== leader)!
  const owner = await connected(it, leader, { id: 'owned', ...PERSISTENT_SESSION })
  for (const machine of it.machines) it.slowLinks(machine, { delayMs: roundTripMs / 2, lossPercent: 0 })
  await it.world.run(3_000)
  return { it, follower, owner }
}

test('with round trips of 1 s, a follower opens a persistent session', async () => {
  const { it, follower } = await slowCluster(1_000)
  const { code } = await it.world.resolve(new ScriptedClient(it, follower).connect('device', PERSISTENT_SESSION))
  expect(code).toBe(0)
})

test('with round trips of 1.4 s, it refuses the CONNECT temporarily after 4 s, and the owner keeps the session', async () => {
  const { it, follower, owner } = await slowCluster(1_400)
  const connect = (version: 4 | 5) => new ScriptedClient(it, follower, version).connect('owned', PERSISTENT_SESSION)
  const answers = await it.world.resolve(Promise.all([connect(5), connect(4)]))
  expect(answers.map(({ code }) => code)).toEqual([SERVER_UNAVAILABLE, CLOSED])
  for (const { tookMs } of answers) expect(Math.floor(tookMs / 1_000)).toBe(4)

  for (const machine of it.machines) it.slowLinks(machine, null)
  await it.world.run(3_000)
  expect(owner.closed).toBe(false)
  expect(await it.world.resolve(connect(5))).toMatchObject({ code: 0, present: true })
})
