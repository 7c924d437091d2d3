import { expect, test } from 'vitest'
import { Checker, type Login, type Visit } from './checker.ts'

const read = (...messages: string[]) => ({ messages, isComplete: true })
const login = (change: Partial<Login> = {}) => ({
  logins: [{ user: 'u', host: 'beta', isValid: true, code: 0, sessionPresent: true, ...change }],
})
const FIRST: Visit = {
  ...login({ sessionPresent: false }),
  acknowledged: ['a'],
  queue: read('a'),
  stream: read('a'),
  backlog: ['b'],
  errors: [],
}
const SECOND: Visit = {
  ...login(),
  acknowledged: ['c'],
  queue: read('b', 'c'),
  stream: read('a', 'b', 'c'),
  backlog: [],
  errors: [],
}
const SERVED = { violations: [], outages: [] }

function afterFirstVisit(): Checker {
  const checker = new Checker()
  expect(checker.check(FIRST)).toEqual(SERVED)
  return checker
}

test.each<[string, Partial<Visit>]>([
  ['all messages', {}],
  ['duplicates and unacknowledged messages', { queue: read('a', 'b', 'b', 'c', 'd') }],
  ['a refused old password', login({ isValid: false, code: 0x86 })],
])('a visit passes with %s', (_, change) => {
  expect(afterFirstVisit().check({ ...SECOND, ...change })).toEqual(SERVED)
})

test.each<[string, Partial<Visit>]>([
  ['The queue lacks 1 of the acknowledged messages, first b', { queue: read('c') }],
  ['The stream lacks 1 of the acknowledged messages, first a', { stream: read('b', 'c') }],
  ['beta lacks the session of u', login({ sessionPresent: false })],
  ['beta accepted the ended login of u', login({ isValid: false })],
])('violation: %s', (violation, change) => {
  expect(afterFirstVisit().check({ ...SECOND, ...change })).toEqual({ violations: [violation], outages: [] })
})

test.each<[string, Partial<Visit>]>([
  ['u got 0x86 from beta', login({ code: 0x86 })],
  ['u got 0x88 from beta', login({ isValid: false, code: 0x88 })],
  ['u got no CONNACK from beta', login({ isValid: false, code: null })],
  ['certificate has expired', { errors: ['certificate has expired'] }],
  ['The queue was not read to its end', { queue: { messages: [], isComplete: false } }],
])('outage: %s', (outage, change) => {
  expect(afterFirstVisit().check({ ...SECOND, ...change })).toEqual({ violations: [], outages: [outage] })
})

test('a message of an unfinished visit must still arrive', () => {
  const checker = afterFirstVisit()
  checker.check({ ...SECOND, queue: { messages: ['b'], isComplete: false } })
  const { violations } = checker.check({ ...SECOND, acknowledged: [], queue: read() })
  expect(violations).toEqual(['The queue lacks 1 of the acknowledged messages, first c'])
})
