import { expect, test, vi } from 'vitest'
import { ROUTE_REMOVALS_MAX } from '../../../src/inbox/wills/timer-pacing.ts'
import { slowedBy } from './budget.ts'
import { connected } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

test('sessions expire no faster than their routes are removed', async () => {
  const it = await settle(new BrokerWorld({ seed: 1, nodes: 3, costs: slowedBy(0) }))
  const machine = it.machines[0]!
  const brief = { clean: false, properties: { sessionExpiryInterval: 2 } }
  const gateway = await connected(it, machine, { id: 'device-1', ...brief })
  const device = await connected(it, machine, { id: 'device-2', filters: ['own'], ...brief })
  const subscriptions = Array.from({ length: ROUTE_REMOVALS_MAX }, (_, i) => ({ topic: `t/${i}`, qos: 1 as const }))
  gateway.send({ cmd: 'subscribe', messageId: 1, subscriptions })
  await it.world.run(3_000)
  const { dist } = machine.node!.dataPlane.parts
  expect(dist.stats().routes).toBe(ROUTE_REMOVALS_MAX + 1)

  // The removals wait, as they would for a slow leader of the routes.
  let proceed = () => {}
  const held = new Promise<void>((resolve) => (proceed = resolve))
  const ended: string[] = []
  for (const { node } of it.up) {
    const { routes } = node!.dataPlane.parts
    const removeEnded = routes.removeEnded.bind(routes)
    vi.spyOn(routes, 'removeEnded').mockImplementation((key, ...rest) => {
      ended.push(key.inbox)
      return held.then(() => removeEnded(key, ...rest))
    })
  }
  gateway.leave('disconnect')
  await it.world.run(200)
  device.leave('disconnect')
  await it.world.run(2_400)
  expect(ended).toEqual(['device-1'])
  proceed()
  await it.world.run(3_000)
  expect(ended).toEqual(['device-1', 'device-2'])
  expect(dist.stats().routes).toBe(0)
})
