/** Why a subscription waits for the other nodes' retained writes after its SUBACK, and not when they apply its route. */
import { expect, onTestFinished, test, vi } from 'vitest'
import type { RetainLimits } from '../../src/retain/contract.ts'
import { RetainQuota } from '../../src/retain/quota.ts'
import { RemoteBarrier } from '../../src/retain/remote-barrier.ts'
import { slowedBy } from './budget.ts'
import type { Machine } from './node.ts'
import { connected } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

/** More than a clean session collects before its SUBACK. */
const BURST = Array.from({ length: 48 }, () => 'x'.repeat(50_000))

/**
 * Returns the states that a new subscriber gets. A stalled node delays its SUBACK. Meanwhile a node that has applied the
 * route publishes a new state, whose write ends after the SUBACK. Another client then publishes `burst`.
 */
async function statesReceived(burst: readonly string[]): Promise<string[]> {
  const it = await settle(new BrokerWorld({ seed: 1, nodes: 3, costs: slowedBy(0) }))
  const leads = ({ node }: Machine) => node!.ranges.led('dist').length + node!.ranges.led('retain').length
  const [own, origin, stalled] = it.machines.toSorted((a, b) => leads(b) - leads(a)) as [Machine, Machine, Machine]
  const publisher = await connected(it, origin, { id: 'publisher' })
  const sender = await connected(it, own, { id: 'sender' })
  const subscriber = await connected(it, own, { id: 'subscriber' })
  await it.world.resolve(publisher.publish('a/state', 'old', { retain: true }))

  stalled.process.pause()
  const subscribed = subscriber.subscribe('a/#')
  await it.world.run(100)
  let startWrite = () => {}
  const limits = new Promise<RetainLimits>((resolve) => {
    startWrite = () => resolve({ topicsMax: Infinity, bytesMax: Infinity })
  })
  const slowWrite = vi.spyOn(RetainQuota.prototype, 'limitsFor').mockReturnValueOnce(limits)
  onTestFinished(() => slowWrite.mockRestore())
  const stored = publisher.publish('a/state', 'new', { retain: true })
  await it.world.run(100)
  await it.world.resolve(Promise.all(burst.map((payload) => sender.publish('a/burst', payload))))
  stalled.process.resume()
  await it.world.resolve(subscribed)
  await it.world.run(100)
  startWrite()
  await it.world.resolve(stored)
  await it.world.run(1_000)
  return subscriber.got.filter((payload) => !burst.includes(payload))
}

test('a message that was collected and discarded before the SUBACK arrives as retained', async () => {
  expect(await statesReceived(BURST)).toEqual(['new'])
})

test('without the barrier, the subscriber misses that message, although it was matched with the route', async () => {
  const planted = vi.spyOn(RemoteBarrier.prototype, 'ended').mockReturnValue(null)
  onTestFinished(() => planted.mockRestore())
  expect(await statesReceived([])).toEqual(['old', 'new'])
  expect(await statesReceived(BURST)).toEqual(['old'])
})
