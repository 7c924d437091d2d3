import { expect, test } from 'vitest'
import { ClientSessions, STREAM_LIMITS } from '../../../../src/kv/range/client-sessions.ts'
import type { Run } from '../../../../src/kv/range/entry.ts'
import { decodeMark, encodeMark } from '../../../../src/kv/range/schema.ts'

const streams = (range: string) => new ClientSessions({ service: 'inbox', range }, null, STREAM_LIMITS)
const run = (previous: number, first: number, count = 1, apart?: Run['apart']): Run => ({
  stream: 's',
  previous,
  first,
  count,
  answered: 0,
  ...(apart === undefined ? {} : { apart }),
})

/** Applies a run as a range does. Returns true if it was not a duplicate. */
function apply(to: ClientSessions, each: Run): boolean {
  const { repeated, error } = to.admit(each, 1, [])
  if (error !== null) throw error
  const fresh = Array.from({ length: each.count - repeated }, (_, i) => each.first + repeated + i)
  if (fresh.length > 0) to.record(each, repeated, fresh, [])
  return repeated === 0
}

test('after a split and a merge, no command of a stream is lost or applied twice', () => {
  const left = streams('l')
  apply(left, run(0, 1, 10))
  const right = streams('r')
  left.copyTo(right, [])
  // 11 and 13 go to the left range, 12 and 14 to the right. 12 and 13 have not arrived at the time of the merge.
  expect(apply(left, run(10, 11))).toBe(true)
  left.absorb(right, [])
  expect(apply(left, run(10, 12, 1, []))).toBe(true)
  expect(apply(left, run(12, 14, 1, [[13, 13]]))).toBe(true)
  expect(apply(left, run(11, 13, 1, []))).toBe(true)
  for (const number of [11, 12, 13, 14]) expect(left.recall(run(number - 1, number), 1)).toEqual([number])
  for (const number of [11, 12, 13, 14]) expect(apply(left, run(10, number)), `${number} again`).toBe(false)
})

test('a number pending on one side does not count as applied because the other side is further ahead', () => {
  const left = streams('l')
  apply(left, run(0, 1, 10))
  const right = streams('r')
  left.copyTo(right, [])
  apply(right, run(10, 12, 1, [[11, 11]]))
  apply(right, run(12, 14, 1, [[13, 13]]))
  left.absorb(right, [])
  expect(apply(left, run(12, 14))).toBe(false)
  expect(left.admit(run(11, 13), 1, []).error?.code).toBe('SEQUENCE_GAP')
  expect(apply(left, run(10, 11))).toBe(true)
  expect(apply(left, run(11, 13))).toBe(true)
  expect(apply(left, run(10, 11))).toBe(false)
})

test('an abandoned sequence number is not applied later', () => {
  const left = streams('l')
  apply(left, run(0, 1, 10))
  apply(left, run(10, 12, 1, []))
  expect(apply(left, run(10, 11))).toBe(false)
})

test('a mark with open intervals round-trips', () => {
  const mark = { number: 14, nowMs: 5, open: [[11, 11] as const, [13, 13] as const] }
  expect(decodeMark(encodeMark(mark))).toEqual(mark)
  expect(decodeMark(encodeMark({ number: 14, nowMs: 5 }))).toEqual({ number: 14, nowMs: 5 })
})
