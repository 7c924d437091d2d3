import { expect, test } from 'vitest'
import type { UnderlayPort } from '../../src/cluster/underlay/index.ts'
import { waitForAdmission } from '../../src/node/cluster-admission.ts'

/** Returns how long a founder waits if its metadata is written after `writtenMs`. */
async function founderWaitMs(writtenMs: number): Promise<number> {
  let nowMs = 0
  const after = (delayMs: number, callback: () => void) => {
    nowMs += delayMs
    callback()
    return () => {}
  }
  const underlay = { cluster: { lonely: true }, members: () => [] } as unknown as UnderlayPort
  const metadata = {
    get missing() {
      return nowMs < writtenMs
    },
  }
  await waitForAdmission(underlay, { registered: false, metadata }, { now: () => nowMs, monotonic: () => nowMs, after })
  return nowMs
}

test.each([
  [0, 0],
  [9_000, 9_000],
  [Infinity, 30_000],
])('a founder that has its metadata after %d ms is admitted after %d ms', async (writtenMs, waitMs) => {
  expect(await founderWaitMs(writtenMs)).toBe(waitMs)
})
