import { expect, test } from 'vitest'
import { backoffMs } from '../../../../src/base/scheduling/backoff.ts'

test.each([
  [undefined, [10, 20, 40, 80, 100, 100]],
  [0, [5, 10, 20, 40, 50, 50]],
  [0.5, [7.5, 15, 30, 60, 75, 75]],
])('the backoff doubles up to its limit, with the random number %s', (drawn, delays) => {
  const random = drawn === undefined ? undefined : { float: () => drawn }
  expect([1, 2, 3, 4, 5, 5_000].map((failures) => backoffMs(failures, 10, 100, random))).toEqual(delays)
})
