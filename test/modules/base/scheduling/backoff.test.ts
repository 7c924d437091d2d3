import { expect, test } from 'vitest'
import { backoffMs, retry } from '../../../../src/base/scheduling/backoff.ts'

test.each([
  [undefined, [10, 20, 40, 80, 100, 100]],
  [0, [5, 10, 20, 40, 50, 50]],
  [0.5, [7.5, 15, 30, 60, 75, 75]],
])('the backoff doubles up to its limit, with the random number %s', (drawn, delays) => {
  const random = drawn === undefined ? undefined : { float: () => drawn }
  expect([1, 2, 3, 4, 5, 5_000].map((failures) => backoffMs(failures, 10, 100, random))).toEqual(delays)
})

test.each([
  [2, { status: 'fulfilled', value: 'done' }],
  [3, { status: 'rejected', reason: new Error('attempt 3') }],
])('a call that fails %i times is retried until its handler returns null', async (failing, outcome) => {
  const delays: number[] = []
  const after = (delayMs: number, callback: () => void) => {
    delays.push(delayMs)
    callback()
    return () => {}
  }
  let attempts = 0
  const attempt = async () => (++attempts > failing ? 'done' : Promise.reject(new Error(`attempt ${attempts}`)))
  const result = retry({ after }, attempt, (_, failures) => (failures < 3 ? backoffMs(failures, 10, 100) : null))
  expect([await Promise.allSettled([result]), delays]).toEqual([[outcome], [10, 20]])
})
