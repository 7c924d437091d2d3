import { expect, test } from 'vitest'
import { LagAccount } from '../../../src/inbox/feed/core/lag-account.ts'

/** A client with a window of 1, on a node that is sampled every 10 ms while 2,000 messages a second arrive. */
function setup() {
  const state = { nowMs: 0, busyMs: 0, pausedSinceMs: Number.POSITIVE_INFINITY, tail: 0, backlog: 0, acknowledged: 0 }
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

/** Samples every 10 ms. In each step, `arrivals` entries arrive and the client acknowledges up to `acks`. */
function stepper() {
  const state = { nowMs: 0, busyMs: 0, pausedSinceMs: Number.POSITIVE_INFINITY, tail: 0, backlog: 0, acknowledged: 0 }
  const account = new LagAccount({ ...state })
  return (seconds: number, { busyShare = 0, arrivals = 0, acks = 0, isPaused = false }) => {
    state.pausedSinceMs = isPaused ? state.nowMs : Number.POSITIVE_INFINITY
    for (let i = 0; i < 100 * seconds; i++) {
      state.nowMs += 10
      state.busyMs += 10 * busyShare
      state.tail += arrivals
      state.acknowledged = Math.min(state.tail, state.acknowledged + acks)
      account.sample({ ...state, backlog: state.tail - state.acknowledged }, false, 10_000)
    }
    return account.report()
  }
}

test('the time for which the node does not read the acknowledgements is not held against the client', () => {
  const run = stepper()
  expect(run(10, { busyShare: 1, arrivals: 50, isPaused: true })).toEqual({ keepsUp: true, excused: 0 })
  expect(run(0.25, { busyShare: 1, acks: 4 })).toEqual({ keepsUp: true, excused: 49_900 })
})

test('a client that is stuck on a saturated node is excused nothing', () => {
  expect(stepper()(3, { busyShare: 1, arrivals: 50 })).toEqual({ keepsUp: false, excused: 0 })
})

test('a prompt client may be slower than a burst for 30 s, and causes no backpressure', () => {
  const run = stepper()
  expect(run(29, { arrivals: 100, acks: 30 })).toEqual({ keepsUp: true, excused: 0 })
  expect(run(3, { arrivals: 100, acks: 30 })).toEqual({ keepsUp: false, excused: 0 })
})

test('a client that needs 1 ms for a message is not prompt', () => {
  expect(stepper()(1, { arrivals: 100, acks: 10 })).toEqual({ keepsUp: false, excused: 0 })
})
