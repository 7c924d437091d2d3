import { describe, expect, test } from 'vitest'
import { hlcToMs } from '../../../../src/base/time/hlc.ts'
import { type ClockCheckpoint, resumeClock } from '../../../../src/cluster/time/clock-checkpoint.ts'
import { ClusterClock } from '../../../../src/cluster/time/cluster-clock.ts'

const START_MS = 1_700_000_000_000
const HOUR_MS = 3_600_000

function clockAt(rank: number) {
  const machine = { wallMs: START_MS, monotonicMs: 0, suspendedMs: 0 }
  const system = {
    now: () => machine.wallMs,
    monotonic: () => machine.monotonicMs,
    suspendedMs: () => machine.suspendedMs,
    after: () => () => {},
  }
  return { machine, clock: new ClusterClock(system, { rank, timeMs: START_MS, offsets: [] }) }
}

test('follows the wall clock until it is established, and the monotonic clock from then on', () => {
  const { machine, clock } = clockAt(0)
  machine.wallMs += HOUR_MS
  clock.establish()
  machine.wallMs = 0
  machine.monotonicMs += 250
  expect(clock.sample()).toEqual({ rank: 2, timeMs: START_MS + HOUR_MS + 250 })
})

test.each([
  // Own rank, the peer's rank and lead, then the resulting rank and jump.
  [2, 2, 40, 2, 40],
  [2, 2, -HOUR_MS, 2, 0],
  [2, 0, HOUR_MS, 2, 0],
  [2, 1, HOUR_MS, 2, 0],
  [0, 0, HOUR_MS, 0, 0],
  [0, 2, -40, 2, -40],
  [1, 2, HOUR_MS, 2, HOUR_MS],
  [2, 4, -HOUR_MS, 4, -HOUR_MS],
  [2, 4, -40, 4, 0],
])(
  'at rank %i, a sample of rank %i that is %i ms ahead gives rank %i and a jump of %i ms',
  (own, rank, aheadMs, after, jumpMs) => {
    const { clock } = clockAt(own)
    clock.observe({ rank, timeMs: START_MS + aheadMs })
    expect(clock.sample()).toEqual({ rank: after, timeMs: START_MS + jumpMs })
  },
)

test('timestamps issued under a far-future wall clock do not outlast it', () => {
  const { machine, clock } = clockAt(0)
  machine.wallMs = 1e15
  expect(Number.isSafeInteger(clock.hlc.next(clock.now()))).toBe(true)
  machine.wallMs = START_MS
  clock.observe({ rank: 2, timeMs: START_MS })
  expect(hlcToMs(clock.hlc.next(clock.now()))).toBe(START_MS)
})

test.each([0, 2])('at rank %i it is never behind an applied log entry', (rank) => {
  const { clock } = clockAt(rank)
  clock.observeEntry(START_MS + HOUR_MS)
  expect(clock.now()).toBe(START_MS + HOUR_MS)
  clock.observe({ rank: 4, timeMs: START_MS })
  expect(clock.now()).toBe(START_MS + HOUR_MS)
})

test('a suspend counts once, also where a peer reports it first', () => {
  const { machine, clock } = clockAt(2)
  machine.suspendedMs += HOUR_MS
  clock.observe({ rank: 2, timeMs: START_MS + HOUR_MS - 5 })
  clock.countSuspend()
  expect(clock.now()).toBe(START_MS + HOUR_MS)
})

describe('after a restart', () => {
  const saved: ClockCheckpoint = {
    rank: 2,
    timeMs: START_MS,
    offsets: [],
    bootId: 'a',
    uptimeMs: 5_000,
    wallMs: START_MS,
  }

  test.each([
    // Boot id, uptime, what the wall clock claims, then the resulting rank and counted downtime.
    ['a', 65_000, 60_000, 2, 60_000],
    ['a', 65_000, -HOUR_MS, 2, 60_000],
    ['a', 65_000, HOUR_MS, 2, 60_000],
    ['b', 30_000, HOUR_MS, 1, 40_000],
    ['b', 30_000, -HOUR_MS, 1, 10_000],
    ['b', 100 * HOUR_MS, 60_000, 1, 60_000],
    ['a', 1_000, HOUR_MS, 1, 11_000],
  ])(
    'boot %s, uptime %i, wall clock %i ms on: rank %i, down for %i ms',
    (bootId, uptimeMs, claimedMs, rank, downMs) => {
      const state = resumeClock(saved, { bootId, uptimeMs, wallMs: START_MS + claimedMs })
      expect(state).toMatchObject({ rank, timeMs: START_MS + downMs })
    },
  )

  test('events from before and after a power cut are both displayed at their wall-clock time', () => {
    const wallMs = START_MS + 48 * HOUR_MS
    const system = { now: () => wallMs, monotonic: () => 0, after: () => () => {} }
    const clock = new ClusterClock(system, resumeClock(saved, { bootId: 'b', uptimeMs: 30_000, wallMs }))
    expect(clock.toWallMs(START_MS - 1_000)).toBe(START_MS - 1_000)
    expect(clock.toWallMs(clock.now())).toBe(wallMs)
  })
})

test('an estimate after a reboot yields to the clock that kept running, even if it is only slightly ahead', () => {
  const { clock } = clockAt(1)
  clock.observe({ rank: 2, timeMs: START_MS - 900 })
  expect(clock.sample()).toEqual({ rank: 2, timeMs: START_MS - 900 })
})
