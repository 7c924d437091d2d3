import { expect, test } from 'vitest'
import { type Counts, countsOf, deviations, recordedCounts, runLoads } from '../../../bench/comparisons/work/counts.ts'
import { builtMain } from '../../support/build.ts'

const ADVICE =
  'Find the cause with `npm run bench -- work --baseline DIR --explain LOAD`. ' +
  'If the change is a gain, or worth its cost, record it with `npm run bench -- work --record`'

test('the work per message and per connection is within a tenth of the recorded counts', async () => {
  const counts = countsOf(await runLoads(await builtMain()))
  expect(deviations(counts, recordedCounts()), ADVICE).toEqual([])
})

test('a rise, a fall, a new load and a missing one are reported', () => {
  const row = { units: 1_000, allocatedBytes: 100, operations: 100, writes: 0, writtenBytes: 0 }
  const compare = (change: Partial<Counts[string]>) => deviations({ a: { ...row, ...change } }, { a: row })
  expect(compare({ allocatedBytes: 110, operations: 90, writes: 0.002, writtenBytes: 4 })).toEqual([])
  expect(compare({ allocatedBytes: 111, operations: 89, writes: 0.003, writtenBytes: 5 })).toEqual([
    'a: allocatedBytes rose from 100 to 111',
    'a: operations fell from 100 to 89',
    'a: writes rose from 0 to 0.003',
    'a: writtenBytes rose from 0 to 5',
  ])
  expect(deviations({ a: row }, { b: row })).toEqual(['b: did not run', 'a: has no record'])
})
