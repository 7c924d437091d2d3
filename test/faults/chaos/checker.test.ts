import { describe, expect, test } from 'vitest'
import { type Delivery, type History, newHistory, type Publish } from '../durability/checker.ts'
import { ChaosChecker, type CheckName } from './checker.ts'
import type { StaleDelivery } from './clients.ts'
import { FaultLog } from './fault-log.ts'
import { type FaultAction, isOverload, planRound } from './plan.ts'

const NONE_GONE = () => false

function publish(id: string, more: Partial<Publish> = {}): Publish {
  return {
    id,
    publisher: id.split('-')[0]!,
    topic: 't/a',
    qos: 2,
    number: Number(id.split('-')[1]),
    sentMs: 10,
    sends: 1,
    answeredMs: 20,
    outcome: 'ok',
    ...more,
  }
}

function delivery(id: string, more: Partial<Delivery> = {}): Delivery {
  return { session: 's', id, topic: 't/a', qos: 2, dup: false, packetId: 1, connection: 1, atMs: 30, ...more }
}

function history(): History {
  return { ...newHistory(), sessions: [{ name: 's', filter: '#', sinceMs: 0 }] }
}

function findingsOf(given: History, staleDeliveries: StaleDelivery[] = [], without: CheckName[] = []): string[] {
  return new ChaosChecker(given, without)
    .round(staleDeliveries, NONE_GONE)
    .map(({ kind, detail }) => `${kind} ${detail.split(/[, ]/, 1)}`)
}

test('an acknowledged message that never arrives is reported as lost, unless that check is disabled', () => {
  const given = history()
  given.publishes.push(publish('p-1'), publish('p-2'))
  given.deliveries.push(delivery('p-2'))
  expect(findingsOf({ ...given })).toEqual(['lost p-1'])
  expect(findingsOf({ ...given }, [], ['lost'])).toEqual([])
})

test('a will is reported if it is missing, duplicated, or published after a DISCONNECT', () => {
  const given = history()
  given.publishes.push(publish('mortal1-1'), publish('mortal1-2'), publish('mortal1-3', { outcome: 'unknown' }))
  given.deliveries.push(delivery('mortal1-2'), delivery('mortal1-2', { packetId: 2 }), delivery('mortal1-3'))
  const checker = new ChaosChecker(given, [])
  checker.cancel(['mortal1-3'])
  const found = checker.round([], NONE_GONE).map(({ kind, detail }) => `${kind} ${detail}`)
  expect(found.map((text) => text.split(',')[0])).toEqual([
    'wills mortal1-1',
    'wills mortal1-2',
    'wills mortal1-3 fired after its client had sent DISCONNECT',
  ])
})

test("a will is reported if it follows a message of its client's next connection", () => {
  const given = history()
  const online = { topic: 't/online', outcome: 'unknown' } as const
  given.publishes.push(publish('mortal1-1'), publish('mortal1-2-online', online))
  const [will, next] = [delivery('mortal1-1'), delivery('mortal1-2-online', { topic: online.topic, packetId: 2 })]
  expect(findingsOf({ ...given, deliveries: [will, next] })).toEqual([])
  expect(findingsOf({ ...given, deliveries: [next, will] })).toEqual(['wills mortal1-1'])
})

test.each([
  ['the broker closed promptly, while another node was down', 'n1', 1_020, false, 1],
  ['the broker sent a DISCONNECT of its own', 'n1', 1_020, true, 0],
  ['its node was killed before the close', 'n2', 1_020, false, 0],
  ['the broker waited for a quorum in vain', 'n1', 5_000, false, 0],
])('a will after DISCONNECT, where %s', (_, node, closedMs, endedByBroker, findings) => {
  const given = history()
  given.publishes.push(publish('mortal1-1', { outcome: 'unknown' }))
  given.deliveries.push(delivery('mortal1-1'))
  const faultLog = new FaultLog()
  faultLog.begin({ kind: 'kill', nodes: [1] }, 1_010)
  const checker = new ChaosChecker(given, [], faultLog)
  checker.withdrawn({ id: 'mortal1-1', node, sentMs: 1_000, closedMs, endedByBroker })
  expect(checker.round([], NONE_GONE)).toHaveLength(findings)
})

test('a storm and a slow disk do not excuse a will after the DISCONNECT of an MQTT 3.1.1 client', () => {
  const faultLog = new FaultLog()
  faultLog.begin({ kind: 'storm', devices: 9 }, 900)
  faultLog.begin({ kind: 'slow-disk', disks: [0], delayMs: 10 }, 900)
  const checker = new ChaosChecker(history(), [], faultLog)
  checker.withdrawn({ id: 'mortal1-1', node: 'n1', sentMs: 1_000, closedMs: 1_020, endedByBroker: null })
  expect(checker.counts).toMatchObject({ withdrawnWills: 1, uncertainWithdrawals: 0 })
})

test('an older connection must receive nothing that was sent after the CONNACK of a newer one', () => {
  const given = history()
  given.publishes.push(publish('p-1', { sentMs: 90 }), publish('p-2', { sentMs: 110 }))
  given.deliveries.push(delivery('p-1'), delivery('p-2', { packetId: 2 }))
  const staleDeliveries = ['p-1', 'p-2'].map((id) => ({ session: 's', id, sinceMs: 100, atMs: 120 }))
  const found = new ChaosChecker(given, []).round(staleDeliveries, NONE_GONE)
  expect(found).toMatchObject([{ kind: 'owners', session: 's', detail: expect.stringContaining('got p-2 at 120 ms') }])
})

describe('an overtaken message is out of order', () => {
  const first = { node: 'n1', dialledMs: 0, acceptedMs: 10 }
  const moved = { node: 'n2', dialledMs: 9_000, acceptedMs: 9_100 }

  /** Returns the findings when the first message arrives last and the second one was sent over the connection `way`. */
  function found(way: typeof first, dueMs?: number, ways = [first], outcome: Publish['outcome'] = 'ok'): string[] {
    const given = history()
    if (dueMs !== undefined) given.sessions[0]!.dueMs = dueMs
    given.publishes.push(publish('p-1', { ways, outcome }), publish('p-2', { ways: [way] }))
    given.deliveries.push(delivery('p-2'), delivery('p-1', { packetId: 2, atMs: 12_000, node: 'n3' }))
    const faultLog = new FaultLog()
    const cut: FaultAction = { kind: 'cut', ways: [{ from: 0, to: 2 }] }
    faultLog.begin(cut, 100)
    faultLog.end(cut, 200)
    return new ChaosChecker(given, [], faultLog).round([], NONE_GONE).map(({ kind, detail }) => `${kind} ${detail}`)
  }

  test('on one node, and if its publisher moved while there was no fault', () => {
    expect(found({ ...first, dialledMs: 500, acceptedMs: 3_000 }, 0)).toHaveLength(1)
    expect(found(moved, 0)).toEqual([
      expect.stringMatching(/^order p-1 .* came after p-2 .* came to n3 at 12000 ms; meanwhile: cut n1>n3/),
    ])
  })

  test('but not if the new node waited its full timeout, or may not have known of the old connection', () => {
    expect(found({ ...moved, acceptedMs: 10_600 }, 0)).toEqual([])
    // The message was resent through another node, and that copy was overtaken.
    expect(found({ ...first, dialledMs: 9_000, acceptedMs: 10_600 }, 0, [first, moved])).toEqual([])
    expect(found({ ...moved, dialledMs: 1_000, acceptedMs: 1_010 }, 0)).toEqual([])
  })

  test('in a persistent session under any fault, unless it was refused and its publisher has moved', () => {
    const waited = { ...moved, acceptedMs: 10_600 }
    expect(found(waited)).toHaveLength(1)
    expect(found(waited, undefined, [first], 'failed')).toEqual([])
    expect(found({ ...waited, node: first.node }, undefined, [first], 'failed')).toHaveLength(1)
    expect(found(moved, undefined, [first], 'failed')).toHaveLength(1)
  })
})

test('a round is checked together with the previous one, and each finding is reported once', () => {
  const given = history()
  const checker = new ChaosChecker(given, [])
  given.publishes.push(publish('p-1'), publish('p-2'))
  given.deliveries.push(delivery('p-1'))
  expect(checker.round([], NONE_GONE)).toHaveLength(1)
  given.deliveries.push(delivery('p-1', { packetId: 2 }))
  expect(checker.round([], NONE_GONE)).toMatchObject([{ kind: 'doubled', detail: expect.stringMatching(/^p-1/) }])
  expect(checker.round([], NONE_GONE)).toEqual([])
  expect(given.publishes).toEqual([])
  expect(checker.findings).toHaveLength(2)
  expect(checker.counts).toMatchObject({ publishes: 2, acknowledged: 2, deliveries: 2 })
})

test('the records of closed connections are dropped with their last delivery', () => {
  const given = history()
  given.sessions.push({ name: 's/1', filter: '#', sinceMs: 0, dueMs: Number.POSITIVE_INFINITY })
  given.publishes.push(publish('p-1'))
  given.deliveries.push(delivery('p-1'), delivery('p-1', { session: 's/1' }))
  const checker = new ChaosChecker(given, [])
  const isGone = (session: string) => session === 's/1'
  for (const left of [2, 1, 1]) {
    expect(checker.round([], isGone)).toEqual([])
    expect(given.sessions).toHaveLength(left)
  }
})

test('the seed decides the faults of each round', () => {
  const options = { nodes: 3, ms: 60_000, powers: { cuts: true, slows: true } }
  expect(planRound(7, 2, options)).toEqual(planRound(7, 2, options))
  expect(planRound(7, 2, options)).not.toEqual(planRound(7, 3, options))
  expect(planRound(8, 2, options)).not.toEqual(planRound(7, 2, options))
  const rounds = Array.from({ length: 50 }, (_, round) => planRound(1, round, options)).flat()
  expect(new Set(rounds.map(({ deed }) => deed.kind))).toEqual(new Set(['kill', 'restart', 'stop', 'cut', 'slow']))
  const bare = { ...options, powers: { cuts: false, slows: false } }
  const kinds = Array.from({ length: 50 }, (_, round) => planRound(1, round, bare))
    .flat()
    .map(({ deed }) => deed.kind)
  expect(new Set(kinds)).toEqual(new Set(['kill', 'restart', 'stop']))
})

test('storms and slow disks are added to a round without changing its other faults', () => {
  const options = { nodes: 3, ms: 60_000, powers: { cuts: true, slows: true } }
  const round = planRound(7, 2, { ...options, storm: 100, slowDisks: true })
  const added = round.filter(({ deed }) => isOverload(deed))
  expect(added.map(({ deed }) => deed.kind).sort()).toEqual(['slow-disk', 'slow-disk', 'storm'])
  expect(round.filter((fault) => !added.includes(fault))).toEqual(planRound(7, 2, options))
})

test.each([3, 6])('the rounds with a slow node have every kind of slowness and every one of %i nodes', (nodes) => {
  const options = { nodes, ms: 60_000, powers: { cuts: true, slows: true }, slowDisks: true, throttles: true }
  const rounds = Array.from({ length: 12 }, (_, turn) => planRound(1, 4 * (turn + 1), { ...options, slowNodeEvery: 4 }))
  const slow = rounds.map((round) => round[0]!.deed)
  expect(new Set(slow.map(({ kind }) => kind))).toEqual(new Set(['slow', 'throttle', 'cut', 'slow-disk']))
  const victims = slow.map((deed) => ('ways' in deed ? deed.ways[0]!.from : 'nodes' in deed ? deed.nodes[0] : null))
  expect(new Set(victims.filter((node) => node !== null)).size).toBe(nodes)
  expect(new Set(rounds.map((round) => round[0]!.demotes))).toEqual(new Set(Array(nodes).keys()))
  expect(rounds.flatMap((round) => round.slice(1)).every(({ deed }) => deed.kind === 'restart')).toBe(true)
  expect(planRound(1, 3, { ...options, slowNodeEvery: 4 })).toEqual(planRound(1, 3, options))
})
