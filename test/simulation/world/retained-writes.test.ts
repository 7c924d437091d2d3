/** A new subscriber gets a retained message whose write on another node ends after its SUBACK. */
import { expect, onTestFinished, test, vi } from 'vitest'
import type { RetainLimits } from '../../../src/retain/contract.ts'
import { RetainQuota } from '../../../src/retain/quota.ts'
import { RemoteBarrier } from '../../../src/retain/remote-barrier.ts'
import { slowedBy } from './budget.ts'
import type { Machine } from './node.ts'
import { connected } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

/** More than may wait behind a SUBSCRIBE. */
const BURST = Array.from({ length: 48 }, () => 'x'.repeat(50_000))

/**
 * Returns the states that a new subscriber gets. A stalled node delays its SUBACK. Another node publishes a new state before
 * or after it has applied the route, and that write ends after the SUBACK. Meanwhile a third client publishes `burst`.
 */
async function statesReceived(when: 'before' | 'after', burst: readonly string[] = []): Promise<string[]> {
  const it = await settle(new BrokerWorld({ seed: 1, nodes: 3, costs: slowedBy(0) }))
  const leads = ({ node }: Machine) => node!.ranges.led('dist').length + node!.ranges.led('retain').length
  const [own, origin, stalled] = it.machines.toSorted((a, b) => leads(b) - leads(a)) as [Machine, Machine, Machine]
  const publisher = await connected(it, origin, { id: 'publisher' })
  const sender = await connected(it, own, { id: 'sender' })
  const subscriber = await connected(it, own, { id: 'subscriber' })
  await it.world.resolve(publisher.publish('a/state', 'old', { retain: true }))

  stalled.process.pause()
  let subscribed = when === 'after' ? subscriber.subscribe('a/#') : null
  await it.world.run(100)
  let startWrite = () => {}
  const limits = new Promise<RetainLimits>((resolve) => {
    startWrite = () => resolve({ topicsMax: Infinity, bytesMax: Infinity })
  })
  const slowWrite = vi.spyOn(RetainQuota.prototype, 'limitsFor').mockReturnValueOnce(limits)
  onTestFinished(() => slowWrite.mockRestore())
  const stored = publisher.publish('a/state', 'new', { retain: true })
  await it.world.run(100)
  subscribed ??= subscriber.subscribe('a/#')
  await it.world.resolve(Promise.all(burst.map((payload) => sender.publish('a/burst', payload))))
  stalled.process.resume()
  await it.world.resolve(subscribed)
  await it.world.run(100)
  startWrite()
  await it.world.resolve(stored)
  await it.world.run(1_000)
  return subscriber.got.filter((payload) => !burst.includes(payload))
}

test('a message that matched the route arrives once, although the output behind the SUBSCRIBE overflows', async () => {
  expect(await statesReceived('after', BURST)).toEqual(['new'])
})

test('a message that preceded the route arrives as retained', async () => {
  expect(await statesReceived('before')).toEqual(['new'])
})

test('without the barrier, the subscriber misses that message', async () => {
  const planted = vi.spyOn(RemoteBarrier.prototype, 'ended').mockReturnValue(null)
  onTestFinished(() => planted.mockRestore())
  expect(await statesReceived('before')).toEqual(['old'])
})
