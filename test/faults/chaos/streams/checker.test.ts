import { describe, expect, test } from 'vitest'
import type { Publish } from '../../durability/checker.ts'
import { type Excuses, type Reading, StreamChecker } from './checker.ts'

const WAY = { node: 'n1', dialledMs: 0, acceptedMs: 0 }

interface Case {
  /** The ids of the records, in order. The messages a, b and c were sent at 10, 20 and 30 ms, and took 15 ms. */
  records?: string
  /** What a reader received. `|` starts a new connection, and `?` marks a PUBACK that was not confirmed. */
  received?: string
  b?: Partial<Publish>
  reading?: Partial<Reading>
  excuses?: Partial<Excuses>
}

function check({ records = 'abc', received = records, b, reading, excuses }: Case): string[] {
  const publishes = [...'abc'].map((id, at): Publish => {
    const times = { sentMs: 10 + at * 10, answeredMs: 25 + at * 10 }
    const common = { publisher: 'p', topic: 't', qos: 1, sends: 1, outcome: 'ok' } as const
    return { id, number: at, ways: [WAY], ...common, ...times, ...(id === 'b' && b) }
  })
  const checker = new StreamChecker(
    publishes,
    { mayHaveExpired: () => false, mayHaveLostPosition: () => false, ...excuses },
    100,
  )
  checker.checkRecords(
    [...records].map((id, offset) => ({ id, topic: 't', partition: 0, offset, timeMs: offset * 1_000 })),
  )
  const receipts = received.split('|').flatMap((ids, connection) =>
    [...ids.matchAll(/(\w)(\??)/g)].map(([, id, mark]) => ({
      id: id!,
      topic: 't',
      connection,
      atMs: 50,
      confirmedMs: mark ? null : 50,
    })),
  )
  const times = { requestedMs: 0, grantedMs: 0 }
  checker.checkReading({ name: 'r', filter: '#', start: 'earliest', isOpen: true, receipts, ...times, ...reading })
  return checker.violations.map((violation) => violation.split(':')[0]!)
}

/** Subscribes after the PUBACK of b, whose record is a second later than that of a. */
const TIMED = { start: 800, requestedMs: 36, grantedMs: 37 }
const LATEST = { start: 'latest', requestedMs: 26, grantedMs: 28 } as const

describe('the stream checker', () => {
  test.each<[string, Case]>([
    ['a complete history', {}],
    ['a QoS 1 retry', { records: 'abbc', b: { sends: 2 } }],
    ['a refused message without a record', { records: 'ac', b: { outcome: 'failed' } }],
    ['the redelivery of what was not acknowledged', { received: 'ab?c?|bc' }],
    ['a resumption between a message and its retry', { records: 'abbc', received: 'ab|bc', b: { sends: 2 } }],
    ['a repeat after a failure', { received: 'ab|abc', excuses: { mayHaveLostPosition: () => true } }],
    ['a gap of expired records', { received: 'ac', excuses: { mayHaveExpired: ({ id }) => id !== 'c' } }],
    ['a start at latest with a message in flight', { received: 'bc', reading: LATEST }],
    ['a start at latest without it', { received: 'c', reading: LATEST }],
    ['a start at a time', { received: 'bc', reading: TIMED }],
    ['an ended session that did not read everything', { received: 'a', reading: { isOpen: false } }],
  ])('accepts %s', (_, given) => {
    expect(check(given)).toEqual([])
  })

  test.each<[string, Case, string]>([
    ['a missing record', { records: 'ac' }, 'lost'],
    ['two records of a message that was sent once', { records: 'abbc' }, 'doubled'],
    ['two records of a QoS 2 message', { records: 'abbc', b: { qos: 2, sends: 2 } }, 'doubled'],
    ["records out of their publisher's order", { records: 'bac' }, 'order'],
    ['a record that overtakes an acknowledged one', { records: 'bac', b: { publisher: 'q', sentMs: 26 } }, 'order'],
    ['a delivery without a record', { received: 'abxc' }, 'ghost'],
    ['a delivery outside the filter', { reading: { filter: 'other' } }, 'ghost'],
    ['a reader that stops early', { received: 'ab' }, 'lost'],
    ['a gap', { received: 'ac' }, 'gap'],
    ['a gap between connections', { received: 'a|c' }, 'gap'],
    ['a skipped retry', { records: 'abbc', received: 'abc', b: { sends: 2 } }, 'gap'],
    ['a repeat on one connection', { received: 'ab?bc' }, 'repeat'],
    ['a repeat of what was acknowledged', { received: 'ab|bc' }, 'repeat'],
    ['a start at latest that is too early', { reading: LATEST }, 'order'],
    ['a start at latest that is too late', { received: '', reading: LATEST }, 'lost'],
    ['a start before the time', { reading: TIMED }, 'order'],
  ])('reports %s', (_, given, kind) => {
    expect(check(given)).toEqual([kind])
  })
})
