/** The Raft commands and queries that one device costs, and the guarantees that the shortcut for a resume must keep. */
import { afterEach, describe, expect, test, vi } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import { DistStoreClient } from '../../../src/dist/store-client.ts'
import type { InboxId } from '../../../src/domain/ids.ts'
import type { QueryOptions } from '../../../src/kv/client/client.ts'
import { RoutedClient } from '../../../src/kv/client/routed-client.ts'
import { Wills } from '../../../src/node/wills.ts'
import { RetainStoreClient } from '../../../src/retain/store-client.ts'
import { connected, PERSISTENT_SESSION, type ScriptedClient } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

const FILTER = 'cmd/d/#'
const DEVICE = {
  id: 'd',
  will: { topic: 'status/d', payload: Buffer.from('offline'), qos: 1, retain: true },
  ...PERSISTENT_SESSION,
} as const

afterEach(() => void vi.restoreAllMocks())

async function cluster(nodes: number): Promise<BrokerWorld> {
  if (nodes > 1) return settledCluster(1, nodes)
  const it = new BrokerWorld({ seed: 1, nodes })
  it.start(it.machines[0]!)
  await it.untilReady()
  await it.world.run(10_000)
  return it
}

/** Returns the sorted types of the commands and queries that all nodes send during `act` and the following second. */
async function costOf({ world }: BrokerWorld, act: () => unknown) {
  const spies = [vi.spyOn(RoutedClient.prototype, 'mutateWith'), vi.spyOn(RoutedClient.prototype, 'query')]
  await act()
  await world.run(1_000)
  const [commands, queries] = spies.map(({ mock }) =>
    mock.calls.map(([, request]) => (request as { type?: string }).type ?? 'route').sort(),
  )
  const opensAtLeader = spies[1]!.mock.calls.filter(([, , options]) => (options as QueryOptions)?.here === false)
  if (opensAtLeader.length > 0) queries!.push('open at the leader')
  for (const spy of spies) spy.mockRestore()
  return { commands, queries }
}

/** Returns a single node on which the device has an offline session with its subscription, and another client. */
async function withStoredDevice() {
  const it = await cluster(1)
  const { world } = it
  const machine = it.machines[0]!
  const first = await connected(it, machine, { ...DEVICE, filters: [FILTER] })
  await world.run(1_000)
  first.line.cut()
  await world.run(1_000)
  const resume = (filters: string[] = []) => connected(it, machine, { ...DEVICE, filters })
  const backEnd = await connected(it, machine, { id: 'back-end' })
  const command = async (payload: string, retain = false) => {
    await world.resolve(backEnd.publish('cmd/d/x', payload, { retain }))
    await world.run(1_000)
  }
  return { it, world, resume, command }
}

test.each([1, 3])('the cost of a first arrival, a will and a resume on %i node(s)', async (nodes) => {
  const it = await cluster(nodes)
  let device!: ScriptedClient
  const arrive = async (index: number) => {
    device = await connected(it, it.machines[index % nodes]!, { ...DEVICE, filters: [FILTER] })
  }
  const online = () => it.world.resolve(device.publish('status/d', 'online', { retain: true }))
  // A follower that has not applied the attach yet reads the queue state again when it has, without the leader.
  const once = ['match', 'open']
  const queries = nodes === 1 ? once : expect.toBeOneOf([once, [...once, 'open']])

  const first = await costOf(it, () => arrive(0))
  expect(first).toEqual({ commands: ['attach', 'confirm', 'route', 'subscribe'], queries })
  for (let index = 1; index <= nodes; index++) {
    expect(await costOf(it, online)).toEqual({ commands: ['set'], queries: [] })
    expect(await costOf(it, () => device.line.cut())).toEqual({ commands: ['detach', 'fired', 'set'], queries: [] })
    expect(await costOf(it, () => arrive(index))).toEqual({ commands: ['attach'], queries })
  }
})

test('a persistent subscriber drops a repeated will, although a whole fleet has gone offline in between', async () => {
  const it = await cluster(1)
  const backEnd = await connected(it, it.machines[0]!, { id: 'back-end', filters: ['status/#'], ...PERSISTENT_SESSION })
  const publishWill = vi.spyOn(Wills.prototype, 'publishWill')
  ;(await connected(it, it.machines[0]!, DEVICE)).line.cut()
  await it.world.run(1_000)
  const wills = publishWill.mock.contexts[0] as Wills
  const [owner, will, dedup] = publishWill.mock.calls[0]!
  for (let wave = 0; wave < 3; wave++) {
    const others = Array.from({ length: 500 }, (_, i) => `other-${wave}-${i}` as InboxId)
    await it.world.resolve(
      Promise.all(others.map((publisher) => wills.publishWill(owner, will, { publisher, number: 1 }))),
    )
    await it.world.run(1_000)
  }
  await it.world.resolve(wills.publishWill(owner, will, dedup))
  await it.world.run(1_000)
  expect(backEnd.got).toHaveLength(1 + 1_500)
})

describe('a resumed session that repeats its subscription', () => {
  test('gets the retained messages again, without a route change', async () => {
    const { it, resume, command } = await withStoredDevice()
    await command('config', true)
    const device = await resume()
    await it.world.run(1_000)
    const { commands } = await costOf(it, () => it.world.resolve(device.subscribe(FILTER)))
    expect(commands).toEqual(['confirm', 'insert', 'subscribe', 'trim'])
    expect(device.got).toEqual(['config', 'config'])
  })

  test('gets them on its next connection if the store fails and the connection ends after the SUBACK', async () => {
    const { world, resume, command } = await withStoredDevice()
    await command('config', true)
    const failing = vi.spyOn(RetainStoreClient.prototype, 'match')
    failing.mockRejectedValue(new BrokerError('NO_QUORUM', 'The test has stopped the range'))
    const device = await resume([FILTER])
    await world.run(500)
    expect(device.got).toEqual(['config'])
    device.line.cut()
    failing.mockRestore()
    const next = await resume()
    await world.run(1_000)
    expect(next.got).toEqual(['config'])
  })

  test('stays unsubscribed if an UNSUBSCRIBE follows immediately', async () => {
    const { world, resume, command } = await withStoredDevice()
    await command('config', true)
    const device = await resume()
    const subscribed = device.subscribe(FILTER)
    void device.unsubscribe(FILTER)
    expect((await world.resolve(subscribed)).code).toBe(1)
    await world.run(1_000)
    device.line.cut()
    const next = await resume()
    await command('later')
    expect(next.got).toEqual([])
  })

  test('is subscribed if an UNSUBSCRIBE precedes it immediately', async () => {
    const { world, resume, command } = await withStoredDevice()
    const device = await resume()
    void device.unsubscribe(FILTER)
    await world.resolve(device.subscribe(FILTER))
    await command('later')
    expect(device.got).toEqual(['later'])
  })

  test('changes its route if the options differ', async () => {
    const { it, resume } = await withStoredDevice()
    const device = await resume()
    const { commands } = await costOf(it, () => it.world.resolve(device.subscribe(FILTER, 2)))
    expect(commands).toEqual(['confirm', 'route', 'subscribe'])
  })

  test('repairs a route that is missing', async () => {
    const { world, resume, command } = await withStoredDevice()
    const has = vi.spyOn(DistStoreClient.prototype, 'has')
    const device = await resume([FILTER])
    await world.resolve((has.mock.contexts[0] as DistStoreClient).change({ ...has.mock.calls[0]![0], op: 'remove' }))
    await command('lost')
    await world.resolve(device.subscribe(FILTER))
    await command('routed')
    expect(device.got).toEqual(['routed'])
  })
})
