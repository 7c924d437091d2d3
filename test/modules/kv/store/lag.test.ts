import { expect, test } from 'vitest'
import { RULES } from '../../../../src/kv/balance/rules.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { weightedLag } from '../../../../src/kv/store/health/metrics.ts'
import { RangeLog } from '../../../../src/kv/store/replica/range-log.ts'

/** Returns the weighted lag of a replica that lacks the last `entries` of a log with entries of `entryBytes`. */
function lagOf(entries: number, entryBytes: number) {
  const { log } = RangeLog.begin(new MemoryEngine(), 'r', 1, 1)
  const data = new Uint8Array(entryBytes)
  for (let index = 2; index < 102; index++) log.append([{ index, term: 1, type: 'command', data, change: null }], null)
  return weightedLag({ lag: { s2: entries }, lagBytes: { s2: log.bytesOfLast(entries) } }, 's2')
}

test('a replica that lacks few but large entries does not count as caught up', () => {
  expect(lagOf(50, 100)).toBe(50)
  expect(lagOf(0, 2 ** 20)).toBe(0)
  expect(lagOf(15, 2 ** 20)).toBeLessThanOrEqual(RULES.caughtUpEntries)
  expect(lagOf(16, 2 ** 20)).toBeGreaterThan(RULES.caughtUpEntries)
  expect(lagOf(500, 100)).toBe(500)
})

test('an unresponsive replica has no lag, and a report without sizes counts entries', () => {
  expect(weightedLag({ lag: { s2: null }, lagBytes: { s2: 0 } }, 's2')).toBeNull()
  expect(weightedLag({ lag: { s2: 7 } }, 's2')).toBe(7)
})
