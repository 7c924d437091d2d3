/** The gossip drivers notify their listeners within a tick. The time that those take must not delay the next tick. */
import { expect, test } from 'vitest'
import type { Clock } from '../../../src/base/time/clock.ts'
import { Overlay } from '../../../src/cluster/overlay/index.ts'
import { World } from '../../simulation/simulator/world.ts'
import { FakeUnderlay } from './overlay/shell/fake-underlay.ts'
import { SimCluster } from './underlay/sim-cluster.ts'

/** Records when its timers fire. `work` lets `workMs` pass within the current timer's callback. */
function recording(inner: Clock, workMs: number) {
  let busyMs = 0
  const record = { firedMs: [] as number[], works: 0 }
  const clock: Clock = {
    now: () => inner.now() + busyMs,
    monotonic: () => inner.monotonic() + busyMs,
    after: (ms, callback) =>
      inner.after(busyMs + ms, () => {
        record.firedMs.push(inner.monotonic())
        callback()
        busyMs = 0
      }),
  }
  const work = () => {
    busyMs += workMs
    record.works++
  }
  return { clock, work, record }
}

test('a slow listener does not delay the next SWIM tick', () => {
  const run = (workMs: number) => {
    const cluster = new SimCluster({ seed: 1, hosts: 2 })
    const [host, peer] = cluster.hosts
    const { clock, work, record } = recording(cluster.world.clock, workMs)
    host!.clock = () => clock
    host!.start()
    peer!.start()
    cluster.run(5_000)
    host!.loop.on(({ type }) => type === 'suspect' && work())
    peer!.crash()
    cluster.run(10_000)
    return record
  }
  expect(run(5)).toEqual({ ...run(0), works: 1 })
})

test('a slow watcher does not delay the next tick of the overlay', async () => {
  const run = async (workMs: number) => {
    const world = new World({ seed: 1 })
    const { clock, work, record } = recording(world.clock, workMs)
    const { hints } = new Overlay({ underlay: new FakeUnderlay('h0'), clock, random: world.random })
    hints.watch('', ({ type }) => type === 'deleted' && work())
    hints.set('expiring', Uint8Array.of(1), 1_000)
    await world.run(30_000)
    return record
  }
  expect(await run(5)).toEqual({ ...(await run(0)), works: 1 })
})
