import { expect, test } from 'vitest'
import { LagAccount } from '../../src/inbox/feed/core/lag-account.ts'

/** A client with a window of 1, on a node that is sampled every 10 ms while 2,000 messages a second arrive. */
function setup() {
  const state = { nowMs: 0, busyMs: 0, tail: 0, backlog: 0, acknowledged: 0 }
  const account = new LagAccount({ ...state })
  return (seconds: number, busyShare: number, jobMs: number) => {
    for (let i = 0; i < 100 * seconds; i++) {
      state.nowMs += 10
      state.busyMs += 10 * busyShare
      state.tail += 20
      const isDone = state.nowMs % jobMs === 0
      if (isDone) state.acknowledged++
      account.sample({ ...state, backlog: state.tail - state.acknowledged }, isDone, 10_000)
    }
    return account.report()
  }
}

test("the backlog of a client that waits for every turn of a saturated node is the broker's", () => {
  expect(setup()(10, 1, 10)).toEqual({ keepsUp: true, excused: 19_000 })
})

test('a slow client on a busy node does not keep up', () => {
  const { keepsUp, excused } = setup()(30, 0.9, 1_000)
  expect(keepsUp).toBe(false)
  expect(excused).toBeLessThanOrEqual(4_000)
})

test('a slow client stops causing backpressure soon after its node has idle time again', () => {
  const run = setup()
  run(30, 1, 1_000)
  expect(run(3, 0.1, 1_000).keepsUp).toBe(false)
  expect(run(10, 0.1, 1_000)).toEqual({ keepsUp: false, excused: 0 })
})
