/** The work that a lone stored publish, and a device that returns to its session, cause on three nodes. */
import { afterEach, expect, test, vi } from 'vitest'
import { civilNow } from '../../../src/base/time/civil-time.ts'
import { BatchScheduler } from '../../../src/kv/store/batch-scheduler.ts'
import { slowedBy } from './budget.ts'
import { ScaleCounts } from './scale-counts.ts'
import { connected, PERSISTENT_SESSION } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

const REQUESTS = 30
/** It is no multiple of a tick, so that the requests meet the timers in every phase. */
const INTERVAL_MS = 210

afterEach(() => void vi.restoreAllMocks())

async function workDuring(it: BrokerWorld, request: (index: number) => unknown) {
  const iterations = vi.spyOn(BatchScheduler.prototype, 'endIteration').mockClear()
  const batches = vi.spyOn(BatchScheduler.prototype, 'follow').mockClear()
  const work = new ScaleCounts(it).begin()
  for (let index = 0; index < REQUESTS; index++) {
    const endMs = it.world.elapsedMs + INTERVAL_MS
    await request(index)
    await it.world.run(endMs - it.world.elapsedMs)
  }
  const { entries, syncs, frames } = work()
  return { entries, syncs, frames, batches: batches.mock.calls.length, iterations: iterations.mock.calls.length }
}

type Work = Awaited<ReturnType<typeof workDuring>>

/** Expects that a request adds at most `limits` to the work of the idle cluster. */
async function expectCost(it: BrokerWorld, request: (index: number) => unknown, limits: Work): Promise<void> {
  // A node with clients stores their connected time every 30 s. The count begins when that range has quiesced again.
  await it.world.run(37_000 - (civilNow(it.up[0]!.node!.clock) % 30_000))
  const idle = await workDuring(it, () => {})
  const busy = await workDuring(it, request)
  for (const name of Object.keys(limits) as (keyof Work)[])
    expect.soft((busy[name] - idle[name]) / REQUESTS, name).toBeLessThanOrEqual(limits[name])
}

test('the Raft entries, syncs, frames, write batches and store iterations of lone requests', async () => {
  const it = await settle(new BrokerWorld({ seed: 1, nodes: 3, costs: slowedBy(0) }))
  const { world, machines } = it
  const follower = machines.find(({ node }) => node!.ranges.led('inbox').length === 0)!
  const backEnd = await connected(it, follower, { id: 'back-end', filters: ['data'], ...PERSISTENT_SESSION })
  const publisher = await connected(it, follower, { id: 'publisher' })
  const publish = () => world.resolve(publisher.publish('data', 'reading', { qos: 1 }))

  await expectCost(it, publish, { entries: 2.1, syncs: 6.3, frames: 17.5, batches: 6.8, iterations: 21 })
  expect(backEnd.got).toHaveLength(REQUESTS)

  backEnd.line.cut()
  await expectCost(it, publish, { entries: 1.1, syncs: 3.3, frames: 9.5, batches: 3.5, iterations: 12 })

  const arrive = async (index: number) => {
    const will = { topic: `status/${index}`, payload: Buffer.from('offline'), qos: 1, retain: true } as const
    const options = { id: `device-${index}`, will, filters: [`cmd/${index}/#`], ...PERSISTENT_SESSION }
    const device = await connected(it, machines[index % machines.length]!, options)
    await world.resolve(device.publish(will.topic, 'online', { retain: true }))
    return device
  }
  const devices = []
  for (let index = 0; index < REQUESTS; index++) devices.push(await arrive(index))
  await world.run(1_000)
  for (const { line } of devices) line.cut()
  await expectCost(it, arrive, { entries: 2.1, syncs: 6.3, frames: 29.5, batches: 6.5, iterations: 27 })
})
