import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { busyTime } from '../../../src/process/busy-time.ts'

test('time in which the event loop cannot run counts as busy, although it uses no CPU', async () => {
  const busyMs = busyTime()
  await setImmediate()
  const before = busyMs()
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 30)
  expect(busyMs() - before).toBeGreaterThanOrEqual(25)
})
