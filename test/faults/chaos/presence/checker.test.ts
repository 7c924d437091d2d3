import { expect, test } from 'vitest'
import { PresenceChecker, type PresenceDelivery } from './checker.ts'

function state(version: number, online: boolean, fields: object = {}): PresenceDelivery {
  const reason = online ? {} : { reason: 'closed' }
  const payload = JSON.stringify({ clientId: 'a/1', online, version, timeMs: 1, user: '', ...reason, ...fields })
  return { topic: '$presence/a%2F1', payload, dup: false }
}

function check(deliveries: PresenceDelivery[], online: boolean, elsewhere: PresenceDelivery[] = []) {
  const findings: string[] = []
  const checker = new PresenceChecker((_clientId, detail) => findings.push(detail))
  for (const delivery of elsewhere) checker.received('other', delivery)
  for (const delivery of deliveries) checker.received('watcher', delivery)
  checker.verify('watcher', online ? [{ clientId: 'a/1', online }] : [])
  return { findings, counts: checker.counts }
}

test('accepts gaps, repeats and the resends of QoS 1, and counts the resends', () => {
  const deliveries = [state(1, true), state(4, false), { ...state(1, true), dup: true }, state(4, false)]
  expect(check(deliveries, false)).toEqual({
    findings: [],
    counts: { presenceStates: 4, presenceResent: 1, presenceVerified: 1 },
  })
})

test.each<[string, Parameters<typeof check>, string]>([
  ['a late offline after a move', [[state(3, true), state(2, false)], true], 'version 2 after 3'],
  [
    'a late version that is marked as a resend',
    [[state(3, true), { ...state(2, false), dup: true }], true],
    '2 after 3',
  ],
  ['a change that keeps its version', [[state(1, true), state(1, false)], false], 'one version has two states'],
  ['a client of a dead node that stays online', [[state(1, true)], false], 'it is offline, but watcher has online'],
  [
    'a fence that hits a newer connection',
    [[state(2, true), state(3, false)], true],
    'it is online, but watcher has offline',
  ],
  ['a connect without a state', [[], true], 'watcher has no state'],
  ['a state that only another subscriber has', [[], false, [state(2, false)]], 'watcher has no state'],
  ['an id that is not encoded', [[{ ...state(1, false), topic: '$presence/a/1' }], false], 'malformed'],
  ['an offline state without a reason', [[state(1, false, { reason: undefined })], false], 'malformed'],
  ['an empty payload', [[{ ...state(1, false), payload: '' }], false], 'malformed'],
])('catches %s', (_name, given, finding) => {
  expect(check(...given).findings).toEqual([expect.stringContaining(finding)])
})
