import { expect, test } from 'vitest'
import { fewerInCi, RUNS_LONG_TESTS } from './long.ts'

test('a long test does not run in `npm test` or in CI', { tags: 'long' }, () => {
  expect(RUNS_LONG_TESTS).toBe(true)
})

test('a run with the long tests has all cases, and another has the first ones', ({ task }) => {
  const runsLong = task.file.tasks[0]!.mode !== 'skip'
  expect(fewerInCi([1, 2, 3], 2)).toEqual(runsLong ? [1, 2, 3] : [1, 2])
})
