import { expect, test } from 'vitest'
import { silentLogger as log } from '../../../src/base/logging.ts'
import { Scheduler } from '../../../src/base/scheduling/scheduler.ts'
import { InboxObserver } from '../../../src/inbox/observer.ts'
import { createStoreClient } from '../../../src/inbox/store-client.ts'
import { World } from '../../simulation/simulator/world.ts'
import { ClusterOfOne } from '../../support/cluster-of-one.ts'
import { Loop, readParts } from '../../support/scheduler.ts'

test("a stopping node closes a fleet's feeds in slices, and does not wait for all of them", async () => {
  const world = new World({ seed: 1 })
  const { clock, defer } = world
  const cluster = new ClusterOfOne('n1', clock, defer)
  const loop = new Loop()
  let closed = 0
  // Closing a feed takes 1 ms.
  const scheduler = new Scheduler({ clock: { ...clock, monotonic: () => closed }, defer: loop.defer })
  const observer = new InboxObserver(log, defer, clock)
  const inbox = createStoreClient({
    ranges: {} as never,
    observer,
    clock,
    defer,
    scheduler,
    log,
    node: 'n1',
    ...readParts(clock, defer),
    others: { peers: cluster.peers, led: () => [] },
    leases: cluster.nodeLeases(),
    isOpen: () => true,
  })
  for (let i = 0; i < 50; i++) observer.feeds.set(`s${i}`, { lost: () => closed++ } as never)
  await world.resolve(inbox.close())
  expect(closed).toBe(1)
  loop.turn()
  expect(closed).toBe(2)
  while (loop.planned > 0) loop.turn()
  expect(closed).toBe(50)
})
