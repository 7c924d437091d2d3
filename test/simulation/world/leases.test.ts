import { afterEach, expect, test, vi } from 'vitest'
import { NodeHolder, NodeLeader } from '../../../src/kv/lease/index.ts'
import { seeds } from '../simulator/seeds.ts'
import { Device } from './device.ts'
import { PublishHistory } from './history.ts'
import type { Machine } from './node.ts'
import { LONG } from './plan.ts'
import { run } from './run.ts'
import { TENANT } from './scripted-client.ts'
import { spreadCluster, THIRDS, until } from './spread-cluster.ts'

afterEach(() => vi.restoreAllMocks())

test.each(seeds(1))('sessions have one owner and wills fire once during long outages, seed %i', async (seed) => {
  const fences = vi.spyOn(NodeLeader.prototype, 'fenced')
  await run(seed, LONG)
  expect(fences).toHaveBeenCalled()
})

/**
 * Isolates a node whose clients have wills and keep receiving their own messages there, until its lease has ended. Rejects
 * if a checker sees a connection act after its will was published.
 */
async function isolateBusyClients(): Promise<void> {
  const it = await spreadCluster(1)
  const [isolated, other] = it.machines as [Machine, Machine]
  const ledger = new PublishHistory(it)
  const options = { tenant: TENANT, version: 5, persistent: false, receiveMaximum: 20, keepAliveSeconds: 0 } as const
  const watcher = new Device(it, ledger, { ...options, id: 'watcher' })
  watcher.onConnected = () => watcher.subscribe('w/+', 0)
  watcher.connect(other)
  const devices = THIRDS.map((id) => {
    const device = new Device(it, ledger, { ...options, id })
    const will = {
      topic: `w/${id}`,
      qos: 0,
      retain: false,
      tenant: TENANT,
      publisher: device.name,
      will: true,
    } as const
    device.onConnected = () => device.subscribe(`d/${id}`, 0)
    device.connect(isolated, { will: { publish: ledger.add(will), delaySeconds: 0 } })
    return device
  })
  await until(it, () => [watcher, ...devices].every(({ filters }) => filters.length > 0))
  it.isolate(isolated)
  for (let step = 0; step < 160; step++) {
    for (const device of devices) device.publish({ topic: `d/${device.id}`, qos: 0, retain: false })
    await it.world.run(100)
  }
  expect(watcher.session.seen.size).toBe(devices.length)
}

test('the connections of an isolated node are silent before their wills are published', isolateBusyClients)

test('a node that acts after its lease has expired is caught', { tags: 'long' }, async () => {
  vi.spyOn(NodeHolder.prototype, 'holds').mockReturnValue(true)
  vi.spyOn(NodeHolder.prototype, 'endsMs').mockReturnValue(Number.POSITIVE_INFINITY)
  vi.spyOn(NodeHolder.prototype, 'activeUntilMs').mockReturnValue(Number.POSITIVE_INFINITY)
  await expect(isolateBusyClients()).rejects.toThrow(/M6: .* though /)
})

test('a leader that fences nodes with valid leases is caught: wills fire while their connections are active', {
  tags: 'long',
}, async () => {
  const { toFence } = NodeLeader.prototype
  vi.spyOn(NodeLeader.prototype, 'toFence').mockImplementation(function (this: NodeLeader, nowMs) {
    return toFence.call(this, nowMs + 8_500)
  })
  await expect(isolateBusyClients()).rejects.toThrow(/M6: .* though /)
})
