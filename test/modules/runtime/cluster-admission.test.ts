import { expect, test } from 'vitest'
import type { UnderlayPort } from '../../../src/cluster/underlay/index.ts'
import { waitForAdmission } from '../../../src/runtime/cluster-admission.ts'

/** Returns how long a node waits that sees `alive` live members, and is admitted after `admittedMs`. */
async function waitMsOf(lonely: boolean, alive: number, admittedMs: number): Promise<number> {
  let nowMs = 0
  const after = (delayMs: number, callback: () => void) => {
    nowMs += delayMs
    callback()
    return () => {}
  }
  const members = Array.from({ length: alive - 1 }, () => ({ state: 'alive' }))
  const underlay = { cluster: { lonely }, members: () => members } as unknown as UnderlayPort
  const ranges = {
    get registered() {
      return !lonely && nowMs >= admittedMs
    },
    get metadata() {
      return { missing: lonely && nowMs < admittedMs }
    },
  }
  await waitForAdmission(underlay, ranges, { now: () => nowMs, monotonic: () => nowMs, after })
  return nowMs
}

test.each([
  [0, 0],
  [9_000, 9_000],
  [Infinity, 30_000],
])('a founder that has its metadata after %d ms is admitted after %d ms', async (writtenMs, waitMs) => {
  expect(await waitMsOf(true, 1, writtenMs)).toBe(waitMs)
})

test.each([
  [1, 500, 500],
  [1, Infinity, 1_000],
  [3, 5_000, 5_000],
  [3, Infinity, 8_000],
])(
  'a member that sees %d live members and is registered after %d ms waits %d ms',
  async (alive, registeredMs, waitMs) => {
    expect(await waitMsOf(false, alive, registeredMs)).toBe(waitMs)
  },
)
