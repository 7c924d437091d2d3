import { expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { encodePresence, presenceTopic } from '../../../src/domain/presence.ts'
import { CLEAN_SESSIONS, RepeatFilter } from '../../../src/inbox/repeat-filter.ts'

const [ACME, OTHER] = ['acme', 'other'] as [TenantId, TenantId]
const id = (number: number, floor = 0, publisher = 'p') => ({ publisher, number, floor })

function state(version: number, clientId = 'd'): Message {
  const payload = encodePresence({ clientId, online: true, version, timeMs: 0, user: '' })
  const fields = { qos: 1, retain: true, properties: NO_BYTES, expirySeconds: NO_EXPIRY } as const
  return { topic: presenceTopic(clientId), payload, timestamp: version, publisher: clientId, ...fields }
}

test('a message is admitted once for each tenant, publisher and receiver', () => {
  const filter = new RepeatFilter()
  const admitAll = () => [
    filter.admit(ACME, id(1), CLEAN_SESSIONS),
    filter.admit(ACME, id(1), 'group'),
    filter.admit(ACME, id(2), CLEAN_SESSIONS),
    filter.admit(ACME, id(1, 0, 'q'), CLEAN_SESSIONS),
    filter.admit(OTHER, id(1), CLEAN_SESSIONS),
  ]
  expect(admitAll()).not.toContain(false)
  expect(admitAll()).not.toContain(true)
  filter.revoke(ACME, id(1), 'group')
  expect(admitAll()).toEqual([false, true, false, false, false])
})

test('below the floor, a late first arrival is admitted and a late repeat is not', () => {
  const filter = new RepeatFilter()
  filter.admit(ACME, id(1, 1), CLEAN_SESSIONS)
  filter.admit(ACME, id(3, 3), CLEAN_SESSIONS)
  expect([1, 2].map((number) => filter.admit(ACME, id(number, 1), CLEAN_SESSIONS))).toEqual([false, true])
})

test('a busy publisher displaces its own finished messages, and not one that may be retransmitted', () => {
  const filter = new RepeatFilter(10_000)
  filter.admit(ACME, id(1, 1, 'offline'), CLEAN_SESSIONS)
  for (let number = 1; number <= 1_000; number++) filter.admit(ACME, id(number, number), CLEAN_SESSIONS)
  const known = [id(1, 1, 'offline'), id(1), id(990)].map((each) => filter.has(ACME, each, CLEAN_SESSIONS))
  expect(known).toEqual([true, false, true])
})

test('the memory is bounded, whatever the number of publishers, receivers and states', () => {
  const filter = new RepeatFilter(10_000)
  for (let at = 1; at <= 1_000; at++) {
    filter.admit(ACME, id(1, 1, `p${at}`), CLEAN_SESSIONS)
    filter.admit(ACME, id(1), `receiver ${at}`)
    filter.admitState(filter.newSubscriber(), state(at), 0)
    expect(filter.bytes).toBeLessThanOrEqual(10_000)
  }
  expect([1, 1_000].map((at) => filter.has(ACME, id(1, 1, `p${at}`), CLEAN_SESSIONS))).toEqual([false, true])
})

test('an older state is dropped only for a subscriber that was recently sent a newer one', () => {
  const filter = new RepeatFilter()
  const [first, second] = [filter.newSubscriber(), filter.newSubscriber()]
  expect([2, 1, 2].map((version) => filter.admitState(first, state(version), 0))).toEqual([true, false, true])
  expect(filter.admitState(first, state(1, 'another'), 0)).toBe(true)
  expect(filter.admitState(first, { ...state(1), payload: Buffer.from('ordinary') }, 0)).toBe(true)
  expect(filter.admitState(second, state(1), 0)).toBe(true)
  expect(filter.admitState(first, state(1), 300_001)).toBe(true)
})
