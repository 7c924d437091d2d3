import { expect, test } from 'vitest'
import { inboxCoprocessor } from '../../../src/inbox/index.ts'
import {
  FORCED_MS,
  RECHECK_MS,
  ROUTE_REMOVALS_MAX,
  WILLS_IN_FLIGHT_MAX,
  withPacedTimers,
} from '../../../src/inbox/wills/timer-pacing.ts'

test.each([
  ['wills', WILLS_IN_FLIGHT_MAX],
  ['routeRemovals', ROUTE_REMOVALS_MAX],
])('timed commands wait for pending %s, but one batch per second is proposed in any case', (kind, max) => {
  let [count, nowMs] = [0, 0]
  const sweep = { type: 'sweep', key: new Uint8Array(0) } as const
  const always = { ...inboxCoprocessor, due: () => [sweep], nextDueMs: () => 0 }
  const paced = withPacedTimers(
    always,
    { wills: () => 0, routeRemovals: () => 0, [kind]: () => count },
    { monotonic: () => nowMs, now: () => nowMs },
  )
  const due = () => paced.due(null as never, 0, 256, {}).length
  count = max - 1
  expect([due(), due()]).toEqual([1, 1])
  count++
  nowMs += FORCED_MS - 1
  expect(due()).toBe(0)
  expect(paced.nextDueMs(null as never, {})).toBe(nowMs + RECHECK_MS)
  nowMs++
  expect([due(), due()]).toEqual([1, 0])
})
