import { expect, test } from 'vitest'
import {
  CAPACITY_MS,
  type ConsumerRecord,
  checkDrops,
  type DropVerdict,
  type Failed,
  type QueueLimits,
} from './checker.ts'

type Span = readonly [from: number, until: number]

/** One message per ms, so that a message's number is also its time. The queue holds 100, or 200 in an ordered group. */
const TIMES = Array.from({ length: 1_000 }, (_, ms) => ms)
const NONE: Span = [0, 0]
const within = ([from, until]: Span, ms: number): boolean => ms >= from && ms < until

interface Case {
  /** Messages per ms that each consumer can take. Several consumers are a group. */
  speeds?: number[]
  /** In an ordered group, the share of the messages that each member's key has. */
  shares?: number[]
  paused?: Span
  missing?: Span
  /** Messages that arrived but were never acknowledged. */
  unacknowledged?: Span
  refused?: Span
  failure?: Span
  policy?: QueueLimits['queueDropPolicy']
}

function verdictOf(given: Case): DropVerdict {
  const { speeds = [5], paused = NONE, missing = NONE, unacknowledged = NONE, refused = NONE, failure = NONE } = given
  const stepMs = given.shares ? CAPACITY_MS : 1
  const consumers = speeds.map((messages, member): ConsumerRecord => {
    const got = TIMES.filter((ms) => ms % speeds.length === member && !within(missing, ms))
    return {
      got: new Set(got.map(String)),
      consumed: new Set(got.filter((ms) => !within(unacknowledged, ms)).map(String)),
      capacities: TIMES.filter((ms) => ms % stepMs === 0 && !within(paused, ms)).map((atMs) => ({
        atMs,
        messages: messages * stepMs,
      })),
    }
  })
  const publishes = TIMES.map((ms) => {
    const outcome = within(refused, ms) ? 'failed' : 'ok'
    return { id: String(ms), qos: 1, sends: 1, sentMs: ms, answeredMs: ms, outcome } as const
  })
  const limits = { queueMessagesMax: given.shares ? 200 : 100, queueDropPolicy: given.policy ?? 'oldest' }
  const failed: Failed = (ms) => within(failure, ms)
  const keys = (given.shares ?? []).map((share, member) => ({
    share,
    deliveries: [0, TIMES.length].map((atMs) => ({ consumer: consumers[member]!, atMs })),
  }))
  return checkDrops({ name: 'q', isGroup: speeds.length > 1, keys, consumers }, publishes, limits, failed)
}

test.each<[string, Case, tooSlow: number, cutOff: number]>([
  ['nothing, if all messages arrive', { speeds: [0.1] }, 0, 0],
  ['nothing, if only refused messages are missing', { missing: [5, 9], refused: [5, 9] }, 0, 0],
  ['the excess of a slow consumer', { speeds: [0.5], missing: [300, 700] }, 400, 0],
  ['the excess of a slow group', { speeds: [0.25, 0.25], missing: [300, 700] }, 400, 0],
  ['the oldest messages of a long pause', { paused: [200, 500], missing: [200, 400] }, 200, 0],
  ['the newest messages of a long pause', { paused: [200, 500], missing: [300, 500], policy: 'newest' }, 200, 0],
  ['a message that returned to a full group', { speeds: [5, 5], paused: [700, 900], unacknowledged: [5, 6] }, 1, 0],
  ['an overflow during a failure, separately', { failure: [200, 500], missing: [200, 400] }, 0, 200],
])('excuses and counts %s', (_, given, tooSlow, cutOff) => {
  expect(verdictOf(given)).toEqual({ violations: [], tooSlow, slowMember: 0, cutOff, opening: 0 })
})

test('excuses and counts the excess of a member that is too slow for its keys', () => {
  const verdict = verdictOf({ speeds: [0.3, 5], shares: [0.9, 0.1], missing: [800, 900] })
  expect(verdict).toEqual({ violations: [], tooSlow: 0, slowMember: 100, cutOff: 0, opening: 0 })
})

const COULD = 'its consumers could have taken them'

test.each<[string, Case, string]>([
  ['one drop for a fast consumer', { missing: [500, 501] }, `1 messages although ${COULD}, from 500 at 500 ms`],
  ['a drop for members that are fast enough together', { speeds: [0.7, 0.7], missing: [900, 901] }, COULD],
  ['a drop for a group in which only one member hangs', { speeds: [0, 5], missing: [900, 901] }, COULD],
  ['a drop for a slow member with few keys', { speeds: [0.3, 5], shares: [0.1, 0.9], missing: [900, 901] }, COULD],
  ['a drop for a member that hangs without a key', { speeds: [0, 5], shares: [0, 1], missing: [900, 901] }, COULD],
  ['a drop in a pause that the queue can hold', { paused: [200, 260], missing: [200, 201] }, COULD],
  ['a drop in a failure that the queue can hold', { failure: [200, 260], missing: [200, 201] }, COULD],
  ['a drop long before a pause', { paused: [200, 500], missing: [100, 101] }, COULD],
  ['a drop after the consumer has resumed', { paused: [200, 500], missing: [550, 551] }, COULD],
  ['more drops than a slow consumer explains', { speeds: [0.5], missing: [200, 900] }, COULD],
  ['an omitted PUBACK whose message never returns', { speeds: [0.1], unacknowledged: [500, 501] }, 'in flight'],
  ['the same in a group that is never full', { speeds: [5, 5], unacknowledged: [500, 501] }, COULD],
  ['any drop under "refuse"', { speeds: [0.1], failure: [0, 999], missing: [500, 501], policy: 'refuse' }, '"refuse"'],
])('reports %s', (_, given, text) => {
  expect(verdictOf(given).violations).toEqual([expect.stringContaining(text)])
})
