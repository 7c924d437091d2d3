import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { LIMIT_INITIAL } from '../../../../src/mqtt/admission/limit.ts'
import { Harness } from './harness.ts'

test('clients that send DISCONNECT together take turns with the rest of the event loop', async () => {
  const harness = await new Harness().start()
  const clients = []
  for (let i = 0; i < 30; i++) {
    // Admission control admits only LIMIT_INITIAL clients until the clock advances.
    if (clients.push(await harness.connect()) % LIMIT_INITIAL === 0) await harness.run(100)
  }
  await nextTurn()
  // Each DISCONNECT takes 1 ms, and a turn has 5 ms.
  const traffic = harness.traffic.of(harness.events[0]!.tenant as never)
  const startMs = harness.clock.monotonic()
  vi.spyOn(harness.clock, 'monotonic').mockImplementation(() => startMs + traffic.disconnects)
  for (const client of clients) client.send({ type: 'disconnect', reasonCode: 0, properties: {} })
  const handled = [traffic.disconnects]
  for (let turn = 0; turn < 4; turn++) {
    await nextTurn()
    handled.push(traffic.disconnects)
  }
  expect(handled).toEqual([6, 12, 18, 24, 30])
})
