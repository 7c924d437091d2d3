import { expect, test } from 'vitest'
import { findDisorder } from './order.ts'
import { NEVER } from './worker.ts'

/** A job is named by its key and its rank. It is acknowledged when it is finished, unless another time is given. */
type Row = [job: string, worker: 'A' | 'B', received: number, started: number, finished: number, acknowledged?: number]

/** The connection of worker A ends at 100 ms. */
const WORKERS = { A: { name: 'A', endedMs: 100 }, B: { name: 'B', endedMs: NEVER } }

test.each<[string, Row, Row, string[]]>([
  ['a key that moves after its acknowledgement', ['k1', 'A', 0, 0, 5], ['k2', 'B', 6, 6, 7], []],
  ['parallel jobs that start in order', ['k1', 'A', 0, 0, 9], ['k2', 'A', 0, 0, 5], []],
  ['different keys', ['k1', 'A', 0, 8, 9], ['m2', 'B', 1, 1, 2], []],
  ['a job that is repeated after a crash', ['k1', 'A', 0, 0, NEVER], ['k1', 'B', 101, 101, 102], []],
  ['jobs that arrive in order, but run in reverse', ['k1', 'A', 0, 8, 9], ['k2', 'B', 1, 1, 2], ['order', 'overlap']],
  ['jobs that run on two workers at once', ['k1', 'A', 0, 0, 9], ['k2', 'B', 1, 1, 10], ['order', 'overlap']],
  ['a key that moves before its acknowledgement', ['k1', 'A', 0, 0, 1, 9], ['k2', 'B', 2, 2, 3], ['overlap']],
  ['instant jobs in reverse', ['k2', 'A', 0, 0, 0], ['k1', 'A', 0, 0, 0], ['order']],
])('judges %s', (_, first, second, kinds) => {
  const attempts = [first, second].map(([id, name, receivedMs, startedMs, finishedMs, acknowledgedMs = finishedMs]) => {
    return { id, qos: 1, worker: WORKERS[name], receivedMs, startedMs, finishedMs, acknowledgedMs }
  })
  const found = findDisorder(attempts, (id) => ({ key: id[0]!, rank: Number(id[1]) }))
  expect(found.map(({ kind }) => kind)).toEqual(kinds)
})
