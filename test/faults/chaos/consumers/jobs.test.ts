import { expect, test } from 'vitest'
import type { Publish } from '../../durability/checker.ts'
import { checkJobs } from './jobs.ts'
import { NEVER } from './worker.ts'

/** A worker runs the job from its arrival to its acknowledgement. The job `a2` is the second of the key `a`. Times are in seconds. */
type Delivery = [worker: string, job: string, received: number, acknowledged: number]

interface Circumstances {
  isDeclared?: boolean
  /** When each worker's connection ended. */
  ends?: Record<string, number>
  deadLetters?: string[]
  heldMax?: number
}

/** Returns the kinds of violations in an ordered group with a timeout of 10 s. */
function violationsOf(
  deliveries: Delivery[],
  { isDeclared, ends = {}, deadLetters = [], heldMax = 0 }: Circumstances = {},
): string[] {
  const shifts = [...new Set(deliveries.map(([name]) => name))].map((name) => ({
    worker: { name, endedMs: (ends[name] ?? NEVER) * 1_000, heldMax, omitted: 0 },
    plan: { version: 5, qos: 1 } as const,
    window: 1,
    subscribedMs: 0,
    confirmedMs: NEVER,
    stopped: false,
  }))
  const attempts = deliveries.map(([name, id, received, acknowledged]) => ({
    id,
    qos: 1,
    worker: shifts.find(({ worker }) => worker.name === name)!.worker,
    receivedMs: received * 1_000,
    startedMs: received * 1_000,
    finishedMs: acknowledged * 1_000,
    acknowledgedMs: acknowledged * 1_000,
  }))
  const common = { publisher: 'p', qos: 1, sentMs: 0, outcome: 'ok', sends: 1 } as const
  const publishes = attempts.map(
    ({ id, receivedMs }): Publish => ({ ...common, id, topic: id[0]!, number: Number(id[1]), answeredMs: receivedMs }),
  )
  const declaration = isDeclared && { declared: { window: 1, attemptsMax: 1 } }
  const findings = checkJobs({
    plan: { name: '$share/g', consumers: [], orderKey: 'topic', ...declaration },
    publishes,
    attempts,
    shifts,
    deadLetters,
    badJob: null,
    timeoutMs: 10_000,
    failed: () => false,
  })
  return findings.filter(({ excuse }) => excuse === null).map(({ text }) => text.split(':')[0]!)
}

const TIMED_OUT: Delivery[] = [
  ['x', 'a1', 0, 15],
  ['y', 'a1', 11, 12],
  ['y', 'a2', 12, 13],
]

test('a timeout excuses the job that timed out', () => {
  expect(violationsOf(TIMED_OUT)).toEqual([])
})

test.each(['a', 'b'])('a timeout excuses no later job of the key %s on that connection', (key) => {
  const after = (...deliveries: Delivery[]) => violationsOf([...TIMED_OUT, ...deliveries])
  expect(after(['x', `${key}4`, 16, 17], ['x', `${key}3`, 18, 19])).toEqual(['order'])
  expect(after(['x', `${key}3`, 16, 19], ['y', `${key}4`, 17, 18])).toEqual(['order', 'overlap'])
})

test('a skipped job times out alone', () => {
  const skipped: Delivery[] = [
    ['x', 'a1', 0, NEVER],
    ['x', 'b1', 1, 8],
    ['y', 'a1', 11, 12],
  ]
  expect(violationsOf(skipped)).toEqual([])
  expect(violationsOf([...skipped, ['y', 'b1', 13, 14]])).toEqual(['repeat'])
})

test('a job that waits behind others at a working client does not time out', () => {
  expect(violationsOf([['x', 'b1', 0, 8], ...TIMED_OUT])).toEqual(['overlap', 'overlap', 'repeat'])
})

test('a declared group must disconnect a worker before its key moves', () => {
  expect(violationsOf(TIMED_OUT, { isDeclared: true })).toEqual(['overlap', 'overlap'])
  expect(violationsOf(TIMED_OUT, { isDeclared: true, ends: { x: 10.5 } })).toEqual([])
})

test.each([
  [70, 200, NEVER, []],
  [30, 200, NEVER, ['pause']],
  [70, 140, NEVER, ['pause']],
  [30, 100, 5, []],
  [0.2, 0.4, 0.5, ['pause']],
])('dead letters at 0, %d and %d s with a success at %d s violate %j', (second, third, success, expected) => {
  const deliveries: Delivery[] = [
    ['x', 'a1', 0, NEVER],
    ['w', 'd1', 0, success],
    ['y', 'b1', second, NEVER],
    ['z', 'c1', third, NEVER],
  ]
  const ends = { x: 1, y: second + 1, z: third + 1 }
  expect(violationsOf(deliveries, { isDeclared: true, ends, deadLetters: ['a1', 'b1', 'c1'] })).toEqual(expected)
})

test.each([
  [21, []],
  [8, ['pause']],
  [NEVER, ['pause']],
])('two jobs without attempts that are dead letters, with a success at %d s violate %j', (success, expected) => {
  const starts = { a1: [0, 2, 20], b1: [4, 6, 22] }
  const failures = Object.entries(starts).flatMap(([job, times]) =>
    times.map((at): Delivery => [`w${at}`, job, at, NEVER]),
  )
  const ends = Object.fromEntries(failures.map(([worker, , at]) => [worker, at + 1]))
  const deliveries: Delivery[] = [...failures, ['w', 'd1', 0, success]]
  expect(violationsOf(deliveries, { isDeclared: true, ends, deadLetters: ['a1', 'b1'] })).toEqual(expected)
})

test.each([
  ['a1', []],
  ['a2', ['window']],
])('after a1 has timed out in a window of 1, sending %s violates %j', (job, expected) => {
  expect(
    violationsOf(
      [
        ['x', 'a1', 0, 15],
        ['x', job, 11, 16],
      ],
      { isDeclared: true, heldMax: 2 },
    ),
  ).toEqual(expected)
})
