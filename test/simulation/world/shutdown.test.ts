/** A stopping node meets its timeout whatever the other nodes do, and leaves no leadership or will behind. */
import { afterEach, describe, expect, test, vi } from 'vitest'
import type { KeySpaceName } from '../../../src/kv/range/coprocessor.ts'
import { Wills } from '../../../src/node/wills.ts'
import { slowedBy } from './budget.ts'
import { type Machine, STOP_SECONDS_MAX } from './node.ts'
import { Pairs } from './pairs.ts'
import { connected, PERSISTENT_SESSION } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

const WILL = { topic: 'status/d', payload: Buffer.from('offline'), qos: 1, retain: false } as const

afterEach(() => void vi.restoreAllMocks())

async function cluster() {
  const it = await settle(new BrokerWorld({ seed: 1, nodes: 3, costs: slowedBy(0) }))
  const leader = it.machines.find(({ node }) => node!.ranges.led('inbox').length > 0)!
  const [follower, other] = it.machines.filter((machine) => machine !== leader) as [Machine, Machine]
  const transfer = (to: Machine, service: KeySpaceName = 'inbox') => {
    const { ranges } = it.machines.find(({ node }) => node!.ranges.led(service).length > 0)!.node!
    return it.world.resolve(ranges.store.transfer(ranges.led(service)[0]!.id, to.hostId))
  }
  return { it, leader, follower, other, transfer }
}

async function msOf({ world }: BrokerWorld, work: Promise<unknown>): Promise<number> {
  const startMs = world.elapsedMs
  await work
  return world.elapsedMs - startMs
}

/** Returns a cluster whose leader has begun to publish a will, and never finishes. */
async function withStuckWill() {
  const parts = await cluster()
  const { it, other } = parts
  const backEnd = await connected(it, other, { id: 'back-end', filters: ['status/#'] })
  const device = await connected(it, other, { id: 'd', will: WILL })
  vi.spyOn(Wills.prototype, 'publishWill').mockReturnValueOnce(new Promise(() => {}))
  device.line.cut()
  await it.world.run(500)
  expect(backEnd.got).toEqual([])
  return { ...parts, backEnd }
}

describe('a node stops within its timeout', () => {
  test('although no transfer completes and its peers then pause, so that every wait is in vain', async () => {
    const { it, leader: stopping, follower, other, transfer } = await withStuckWill()
    await transfer(follower)
    if (stopping.node!.ranges.led('retain').length === 0) await transfer(stopping, 'retain')
    await connected(it, stopping, { id: 'reader', ...PERSISTENT_SESSION })
    vi.spyOn(stopping.node!.ranges.store, 'transfer').mockReturnValue(new Promise(() => {}))
    for (const { process } of [follower, other]) it.world.clock.after(2_900, () => process.pause())
    expect(await msOf(it, it.stop(stopping))).toBeLessThan(STOP_SECONDS_MAX * 1_000)
  })

  test('although all disks are slow, and its peers keep sending entries', async () => {
    const { it, leader } = await cluster()
    await connected(it, leader, { id: 'back-end', filters: ['status/#'], ...PERSISTENT_SESSION })
    await connected(it, leader, { id: 'd', filters: ['x'], will: { ...WILL, retain: true } })
    const pairs = await Pairs.connect(it, 3)
    pairs.start()
    for (const { budget } of it.machines) budget!.costs.syncMs = 700
    expect(await msOf(it, it.stop(leader))).toBeLessThan(STOP_SECONDS_MAX * 1_000)
  })
})

describe('a stopping node', () => {
  test('declines a leadership transfer, so that the leader resumes without waiting for a timeout', async () => {
    const { it, leader, follower, transfer } = await cluster()
    await it.world.resolve(follower.node!.ranges.drain(3_000))
    expect(await msOf(it, expect(transfer(follower)).rejects.toThrow('it is stopping'))).toBeLessThan(100)
    expect(leader.node!.ranges.led('inbox')).toHaveLength(1)
    await it.world.run(500)
    expect(follower.node!.ranges.led('inbox')).toEqual([])
  })

  test('does not wait for the others to take over its ranges if they are stopping too', async () => {
    const { it } = await cluster()
    const drained = Promise.all(it.machines.map(({ node }) => node!.ranges.drain(3_000)))
    expect(await msOf(it, it.world.resolve(drained))).toBeLessThan(1_000)
  })
})

describe('a will that its leader has not finished publishing', () => {
  test.each(['stop', 'restart'] as const)(
    'is published by the next leader soon after a %s of that node',
    async (end) => {
      const { it, leader, backEnd } = await withStuckWill()
      if (end === 'stop') await it.stop(leader)
      else {
        it.kill(leader)
        it.start(leader)
      }
      await it.world.runUntil(() => backEnd.got.length > 0, 5_000)
      await it.world.run(31_000)
      expect(backEnd.got).toEqual(['offline'])
    },
  )

  test('is published once by the next leader after a transfer, although that node finishes it too', async () => {
    const { it, follower, backEnd, transfer } = await withStuckWill()
    await transfer(follower)
    await it.world.runUntil(() => backEnd.got.length > 0, 1_000)
    const { calls, contexts } = vi.mocked(Wills.prototype.publishWill).mock
    await it.world.resolve((contexts[0] as Wills).publishWill(...calls[0]!))
    await it.world.run(1_000)
    expect(backEnd.got).toEqual(['offline'])
  })
})
