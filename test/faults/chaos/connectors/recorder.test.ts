import { expect, test } from 'vitest'
import { newHistory, type Publish } from '../../durability/checker.ts'
import { payloadOf } from '../../durability/peer.ts'
import { ChaosChecker } from '../checker.ts'
import { planRound } from '../plan.ts'
import { planOutages } from './outages.ts'
import { DeliveryRecorder } from './recorder.ts'

/** Checks a run in which one client published the messages 1, 2 and 3, and the target received `arrived`. */
function check(arrived: readonly number[], second: Partial<Publish> = {}, isExactlyOnce = false) {
  const history = newHistory()
  const recorder = new DeliveryRecorder(history, { name: 'connector:http', filter: 't/#', sinceMs: 0 }, isExactlyOnce)
  for (const number of [1, 2, 3]) {
    const times = { sentMs: 10, answeredMs: 20, sends: 1 }
    history.publishes.push({ id: `p-${number}`, publisher: 'p', topic: 't/a', qos: 2, number, outcome: 'ok', ...times })
  }
  Object.assign(history.publishes[1]!, second)
  recorder.record(
    arrived.map((number) => ({ topic: 't/a', payload: payloadOf(`p-${number}`) })),
    30,
  )
  const missing = recorder.missing.map(({ id }) => id)
  const findings = new ChaosChecker(history, []).round([], () => false)
  const found = findings.map(({ kind, detail }) => `${kind} ${detail.split(/[, ]/, 1)}`)
  return { found, missing, duplicates: recorder.duplicates }
}

test('a batch that a connector sends again is counted, and is no violation', () => {
  expect(check([1, 2, 1, 2, 3])).toEqual({ found: [], missing: [], duplicates: 2 })
})

test.each([
  { qos: 2, sends: 1, copies: 2, found: ['doubled p-2'] },
  { qos: 2, sends: 2, copies: 2, found: ['doubled p-2'] },
  { qos: 1, sends: 1, copies: 2, found: ['doubled p-2'] },
  { qos: 1, sends: 2, copies: 2, found: [] },
  { qos: 1, sends: 2, copies: 3, found: ['doubled p-2'] },
] as const)('exactly once: $copies rows for $sends PUBLISH packets of QoS $qos', ({ qos, sends, copies, found }) => {
  expect(check([1, ...Array(copies).fill(2), 3], { qos, sends }, true).found).toEqual(found)
})

test('a planted loss is caught, also when a duplicate makes up the count', () => {
  expect(check([1, 3, 3])).toEqual({ found: ['lost p-2'], missing: ['p-2'], duplicates: 1 })
})

test('a message that was never acknowledged may be missing', () => {
  expect(check([1, 3], { outcome: 'unknown' }).found).toEqual([])
})

test('first deliveries out of order, and messages that were never published, are caught', () => {
  expect(check([1, 3, 2]).found).toEqual(['order p-2'])
  expect(check([1, 2, 3, 4]).found).toEqual(['ghost p-4'])
})

test('outages of all kinds are planned, each covers a kill, and none overlap', () => {
  const kinds = new Set<string>()
  for (let round = 1; round <= 20; round++) {
    const faults = planRound(1, round, { nodes: 3, ms: 40_000, powers: { cuts: true, slows: true } })
    const kills = faults.filter(({ deed }) => deed.kind === 'kill')
    let endMs = 0
    for (const { kind, atMs, forMs } of planOutages(1, round, faults)) {
      kinds.add(kind)
      expect(atMs).toBeGreaterThanOrEqual(endMs)
      endMs = atMs + forMs
      expect(kills.some((kill) => kill.atMs >= atMs && kill.atMs <= endMs)).toBe(true)
    }
  }
  expect([...kinds].sort()).toEqual(['hang', 'restart', 'stop'])
})
