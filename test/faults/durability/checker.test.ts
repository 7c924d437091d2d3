import { expect, test } from 'vitest'
import { check, type Delivery, type History, newHistory, type Publish } from './checker.ts'

/**
 * Builds a history with acknowledged publishes `p1`, `p2`, ... of one publisher, and a session `s` that must receive
 * them.
 */
function history(publishes: Partial<Publish>[], deliveries: (Partial<Delivery> & { id: string })[]): History {
  return {
    ...newHistory(),
    publishes: publishes.map((publish, i) => ({
      id: `p${i + 1}`,
      publisher: 'p',
      topic: 'a/b',
      qos: 1,
      number: i + 1,
      sends: 1,
      sentMs: 10 + i,
      answeredMs: 20 + i,
      outcome: 'ok',
      ...publish,
    })),
    deliveries: deliveries.map((delivery, i) => ({
      session: 's',
      topic: 'a/b',
      qos: 1,
      dup: false,
      packetId: i + 1,
      connection: 1,
      atMs: 100 + i,
      ...delivery,
    })),
    sessions: [{ name: 's', filter: 'a/#', sinceMs: 5 }],
  }
}

function kinds(given: History): string[] {
  return check(given).map(({ kind, detail }) => `${kind} ${detail.split(/[, ]/, 1)[0]}`)
}

const TWO_OF_QOS_2: Partial<Publish>[] = [{ qos: 2 }, { qos: 2 }]

test('a history in which every message arrived once and in order is clean', () => {
  expect(kinds(history([{}, {}, { qos: 2 }], [{ id: 'p1' }, { id: 'p3', qos: 2 }, { id: 'p2' }]))).toEqual([])
})

test('an acknowledged message that never arrived is lost, at QoS 1 and 2', () => {
  expect(kinds(history([{}, { qos: 2 }, {}], [{ id: 'p3' }]))).toEqual(['lost p1', 'lost p2'])
})

test('only messages that the session was owed count as lost', () => {
  const given = history([{ outcome: 'unknown' }, { outcome: 'failed' }, { topic: 'c' }, { sentMs: 4 }], [])
  expect(kinds(given)).toEqual([])
})

test('an unacknowledged message may still arrive', () => {
  expect(kinds(history([{ outcome: 'unknown' }, { outcome: 'failed' }], [{ id: 'p1' }, { id: 'p2' }]))).toEqual([])
})

test('messages sent before the SUBACK are unordered, and those sent before dueMs may be missing', () => {
  const given = history([{}, {}, {}, {}], [{ id: 'p3' }, { id: 'p1' }])
  expect(kinds(given)).toEqual(['lost p2', 'lost p4', 'order p1'])
  given.sessions = [{ name: 's', filter: 'a/#', sinceMs: 11, dueMs: 13 }]
  expect(kinds(given)).toEqual(['lost p4'])
})

test('each session is checked separately', () => {
  const given = history([{}], [{ id: 'p1' }])
  given.sessions.push({ name: 't', filter: '#', sinceMs: 0 })
  expect(check(given)).toMatchObject([{ kind: 'lost', session: 't' }])
  given.deliveries.push({ ...given.deliveries[0]!, session: 't' })
  expect(check(given)).toEqual([])
})

test('a QoS 2 message that arrived twice is doubled, with or without DUP', () => {
  const deliveries = [{ id: 'p1' }, { id: 'p2' }, { id: 'p1', dup: true, connection: 2 }]
  const twice = deliveries.map((delivery) => ({ ...delivery, qos: 2 }) as const)
  expect(kinds(history(TWO_OF_QOS_2, twice))).toEqual(['doubled p1'])
})

test('a QoS 1 message may be redelivered with DUP after a reconnect', () => {
  const again = { id: 'p1', packetId: 1, connection: 2 }
  expect(kinds(history([{}], [{ id: 'p1' }, { ...again, dup: true }]))).toEqual([])
  expect(kinds(history([{}], [{ id: 'p1' }, again]))).toEqual(['unmarked p1'])
})

test('a resent QoS 1 publish may be delivered twice, but a QoS 2 one never', () => {
  const twice = [{ id: 'p1' }, { id: 'p1' }]
  expect(kinds(history([{ sends: 2 }], twice))).toEqual([])
  expect(kinds(history([{ sends: 2, qos: 2 }], twice))).toEqual(['unmarked p1'])
})

test('order is checked separately for each topic and QoS', () => {
  expect(kinds(history([{}, {}, {}], [{ id: 'p2' }, { id: 'p1' }, { id: 'p3' }]))).toEqual(['order p1'])
  const mixed: Partial<Publish>[] = [{}, { qos: 2 }, { topic: 'a/c' }, { publisher: 'q', number: 1 }]
  const backwards = [{ id: 'p4' }, { id: 'p3', topic: 'a/c' }, { id: 'p2', qos: 2 as const }, { id: 'p1' }]
  expect(kinds(history(mixed, backwards))).toEqual([])
})

test('a duplicate does not affect the order check', () => {
  const again = { id: 'p1', packetId: 1, connection: 2, dup: true }
  expect(kinds(history([{}, {}], [{ id: 'p1' }, { id: 'p2' }, again]))).toEqual([])
})

test('a message that was never published, or has another topic, is a ghost', () => {
  const given = history([{}], [{ id: 'p1', topic: 'a/c' }, { id: 'p1' }, { id: 'p9' }])
  expect(kinds(given)).toEqual(['ghost p1', 'ghost p9'])
})

test('each message of a shared subscription must reach one member', () => {
  const members = ['m', 'n']
  const given = history(
    [{}, { qos: 2 }, {}],
    [
      { id: 'p2', qos: 2, session: 'm' },
      { id: 'p1', session: 'n' },
    ],
  )
  given.sessions = [{ name: 'g', filter: 'a/b', sinceMs: 0, members }]
  expect(kinds(given)).toEqual(['lost p3'])
  // A message that one member has not acknowledged may go to the other, unless its QoS 2 exchange has begun.
  given.deliveries.push({ ...given.deliveries[1]!, session: 'm' })
  expect(kinds(given)).toEqual(['lost p3'])
  given.deliveries.push({ ...given.deliveries[0]!, session: 'n' })
  expect(kinds(given)).toEqual(['lost p3', 'doubled p2'])
})

test.each([
  ['m1 n2', ['passed-on p1']],
  ['m1 n2 o2', ['passed-on p1', 'doubled p1']],
  ['m1 m2', ['doubled p1']],
  ['m0 n2', ['doubled p1']],
  ['m2 n1', ['doubled p1']],
])('a message that a group delivers to the members and at the QoS %s is %s', (steps, expected) => {
  const deliveries = steps
    .split(' ')
    .map((step) => ({ id: 'p1', session: step[0]!, qos: Number(step[1]) as 0 | 1 | 2 }))
  const given = history([{ qos: 2 }], deliveries)
  given.sessions = [{ name: 'g', filter: 'a/b', sinceMs: 0, members: ['m', 'n', 'o'] }]
  expect(kinds(given)).toEqual(expected)
})

test('a new connection must resend messages in their original order', () => {
  const first = [
    { id: 'p1', packetId: 1 },
    { id: 'p2', packetId: 2 },
    { id: 'p3', packetId: 3 },
  ]
  const again = first.map((delivery) => ({ ...delivery, connection: 2, dup: true }))
  const publishes = [{}, {}, {}]
  expect(kinds(history(publishes, [...first, ...again]))).toEqual([])
  // An interrupted resend does not change the original order.
  const third = again.map((delivery) => ({ ...delivery, connection: 3 }))
  expect(kinds(history(publishes, [...first, again[0]!, ...third]))).toEqual([])
  expect(kinds(history(publishes, [...first, again[0]!, again[2]!, again[1]!]))).toEqual(['resend-order p2'])
  // A publish that its publisher resends is a new delivery, whatever its packet id.
  expect(kinds(history([{ sends: 2 }, { sends: 2 }, {}], [...first, first[1]!, first[0]!]))).toEqual([])
})

test('anomalies that a client detected are reported unchanged', () => {
  const given = history([], [])
  given.anomalies.push({ kind: 'session-lost', session: 's', detail: 'connection 2' })
  expect(kinds(given)).toEqual(['session-lost connection'])
})
