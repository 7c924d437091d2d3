import { describe, expect, test } from 'vitest'
import type { ComparisonInput } from '../../../../src/kv/slow/comparison.ts'
import {
  compare,
  decodeSpeedReport,
  encodeSpeedReport,
  needsProbes,
  poorlyLinked,
  type Speed,
  SpeedMeter,
  type SpeedReport,
  StarvedPeers,
} from '../../../../src/kv/slow/index.ts'

const NO_QUOTA = Number.POSITIVE_INFINITY

interface Second {
  busy?: number
  /** The share of a core that the process gets while it is busy. */
  cores?: number
  syncMs?: number | null
  /** The round trips to each of two peers. */
  roundTripsMs?: number[]
  /** Whether the event loop is busy during the round trips. */
  isBusyWaiting?: boolean
}

/** Feeds a meter with these seconds, and reads it. */
function speedAfter(seconds: readonly Second[], quotaCores = NO_QUOTA): Speed {
  const meter = new SpeedMeter()
  const total = { busyMs: 0, cpuMs: 0 }
  meter.addUsage({ ...total, syncMs: null }, 0)
  for (const [index, second] of seconds.entries()) {
    const { busy = 0.2, cores = 1, syncMs = 2, roundTripsMs = [2], isBusyWaiting = false } = second
    const nowMs = 1_000 * (index + 1)
    for (const ms of roundTripsMs) for (const peer of 'bc') meter.addRoundTrip(peer, ms, isBusyWaiting ? 0 : ms, nowMs)
    total.busyMs += 1_000 * busy
    total.cpuMs += 1_000 * busy * cores
    meter.addUsage({ ...total, syncMs }, nowMs)
  }
  return meter.read(quotaCores)
}

const steady = (second: Second, quotaCores?: number): Speed => speedAfter(Array(6).fill(second), quotaCores)

/** The report of a peer whose round trips take `toSelfMs` to the node `a`, and `othersMs` to the rest. */
function peer(fields: Partial<SpeedReport> = {}, toSelfMs = 2, othersMs = 2): SpeedReport {
  const roundTripMs = { a: toSelfMs, ...Object.fromEntries([...'bcdef'].map((id) => [id, othersMs])) }
  const well = { stage: 'healthy', finding: null, symptom: null, syncMs: 2, cores: 1, busy: 0.2 } as const
  return { ...well, roundTripMs, spareConnections: 1_000, failedLinks: [], ...fields }
}

function compareWith(speed: Speed, peers: (SpeedReport | null)[], given: Partial<ComparisonInput> = {}) {
  const reports = new Map(peers.map((report, index) => ['bcdef'[index]!, report]))
  return compare({ self: 'a', speed, demotedFor: null, connections: 10, peers: reports, ...given })
}

const FAR = steady({ roundTripsMs: [300] })

describe('the finding', () => {
  test.each<[string, Speed, SpeedReport, string | undefined]>([
    ['a small quota', steady({ busy: 0.7, cores: 0.2 }, 0.1), peer(), 'cpu'],
    ['a crowded core', steady({ busy: 1, cores: 0.1 }), peer(), 'cpu'],
    ['a long distance', FAR, peer({}, 300), 'network'],
    ['packet loss', steady({ roundTripsMs: [2, 2, 210, 2] }), peer({}, 210), 'network'],
    ['slow syncs', steady({ syncMs: 300 }), peer(), 'disk'],
    ['an idle node with a small quota', steady({ busy: 0.05 }, 0.1), peer(), undefined],
    ['equal quotas', steady({ busy: 1, cores: 0.1 }, 0.1), peer({ cores: 0.1 }), undefined],
    ['a machine that is crowded for all', steady({ busy: 1, cores: 0.12 }), peer({ cores: 0.3 }), undefined],
    ['a busy node that gets a fifth of a shared core', steady({ busy: 1, cores: 0.2 }), peer(), undefined],
    ['one pause', speedAfter([{}, {}, { busy: 1, cores: 0, syncMs: 900 }]), peer({}, 900), undefined],
    [
      'a saturated node',
      steady({ busy: 1, syncMs: 300, roundTripsMs: [400], isBusyWaiting: true }),
      peer({}, 400),
      undefined,
    ],
    ['equal distance', FAR, peer({}, 300, 300), undefined],
    ['nearly equal distance', steady({ roundTripsMs: [160] }), peer({}, 160, 140), undefined],
    ['a distance below the limit', steady({ roundTripsMs: [100] }), peer({}, 100), undefined],
    ['round trips that the peers do not confirm', FAR, peer(), undefined],
    ['equally slow disks', steady({ syncMs: 300 }), peer({ syncMs: 200 }), undefined],
    ['peers that write nothing', steady({ syncMs: 300 }), peer({ syncMs: null }), undefined],
    ['syncs below the limit', steady({ syncMs: 60 }), peer({ syncMs: 0 }), undefined],
    ['two slow syncs', speedAfter([{ syncMs: null }, { syncMs: 900 }, { syncMs: 900 }]), peer(), undefined],
  ])('for %s', (_name, speed, report, cause) => {
    expect(compareWith(speed, [report, report]).finding?.cause).toBe(cause)
  })

  test('stays for a demoted node whose quota is still small', () => {
    const idle = steady({ busy: 0.05 }, 0.1)
    expect(compareWith(idle, [peer(), peer()], { demotedFor: 'cpu' }).finding).toEqual({
      cause: 'cpu',
      detail: 'it gets 0.1 of a core, and its peers 1',
    })
  })

  test('needs the reports of a healthy majority', () => {
    const [near, demoted] = [peer({}, 300), peer({ stage: 'demoted' }, 300)]
    expect(compareWith(FAR, [near]).finding).toBeNull()
    expect(compareWith(FAR, [near, null]).finding).toBeNull()
    expect(compareWith(FAR, [near, demoted]).finding).toBeNull()
    expect(compareWith(FAR, [near, near, near, near, demoted]).finding).not.toBeNull()
    expect(compareWith(FAR, [near, near, near, demoted, demoted]).finding).toBeNull()
  })
})

test('one late response is a symptom, but the timeouts before a link breaks are not', () => {
  const symptomAfter = (...roundTripsMs: number[]) =>
    speedAfter(roundTripsMs.map((ms) => ({ roundTripsMs: [ms] }))).symptom
  expect(symptomAfter(2, 2, 200)).toBe('network')
  expect(symptomAfter(2, 1_000, 1_000, 1_000)).toBeNull()
  expect(symptomAfter(1_000, 1_000, 1_000, 1_000)).toBe('network')
})

test.each([
  [[700, 700, 700, 700], 700],
  [[0, 700, 0, 0], 2],
])('a node with the pauses %j reports a link of 2 ms as %i ms', (pausesMs, reportedMs) => {
  const meter = new SpeedMeter()
  for (const [second, ms] of pausesMs.entries()) {
    meter.addPause(ms, 1_000 * second)
    meter.addRoundTrip('b', 2, 2, 1_000 * second)
  }
  expect(meter.read(NO_QUOTA)).toMatchObject({ roundTripMs: { b: reportedMs }, symptom: null })
})

test('of two nodes that demote themselves at once, one stays demoted', () => {
  const peers = [peer({ stage: 'demoted' }), peer()]
  expect(compareWith(FAR, peers).isInMinority).toBe(true)
  expect(compareWith(FAR, peers, { self: 'z' }).isInMinority).toBe(false)
})

test('others wait for a node only if their round trips to it are long, and much longer than their own', () => {
  const isAwaited = (report: SpeedReport): boolean => compareWith(FAR, [report, report]).isAwaited
  const unlinked = peer({ roundTripMs: { b: 2, c: 2 } })
  expect([peer({}, 90), unlinked, peer({}, 20), peer({}, 90, 40)].map(isAwaited)).toEqual([true, true, false, false])
})

test.each<[string, Partial<SpeedReport>, boolean, boolean]>([
  ['have capacity', {}, true, true],
  ['are saturated', { busy: 1 }, true, false],
  ['are near their connection limit', { spareConnections: 5 }, true, false],
  ['take no clients', { spareConnections: null }, false, false],
])('peers that %s', (_name, fields, hasSubstitute, restCanCarry) => {
  const peers = [peer(fields), peer(fields)]
  expect(compareWith(FAR, peers)).toMatchObject({ hasSubstitute, restCanCarry })
  expect(compareWith(FAR, peers, { connections: null })).toMatchObject({ hasSubstitute: true, restCanCarry: true })
})

test.each<[string, Record<string, string>, string[]]>([
  ['one cut link', { a: 'b', b: 'a', c: '' }, ['a', 'b']],
  ['a link that one end reports', { a: 'b', b: '', c: '' }, []],
  ['a node without links', { a: 'bc', b: 'a', c: 'a' }, ['a']],
  ['the same, before one peer has noticed', { a: 'bc', b: 'a', c: '' }, []],
  ['no links at all', { a: 'bc', b: 'ac', c: 'ab' }, []],
  ['a crash that only one node has noticed', { a: 'c', b: '', c: '' }, []],
  ['a cut link to a node without clients', { a: 's', s: 'a', c: '' }, ['s']],
])('the nodes that should not lead after %s', (_name, failed, expected) => {
  const reports = new Map(Object.entries(failed).map(([id, ids]) => [id, [...ids]]))
  expect([...poorlyLinked(reports, (id) => id !== 's').keys()]).toEqual(expected)
})

describe('a peer with almost no CPU time', () => {
  const STARVED = peer({ symptom: 'cpu', cores: 0.02 })
  const OWN = { cores: 1, roundTripMs: {} }
  const WITHOUT_B = new Map([['c', peer()]])
  const namedAt = (peers: StarvedPeers, ...step: Parameters<StarvedPeers['step']>): string[] => {
    peers.step(...step)
    return [...peers.findings.keys()]
  }
  const reported = (): StarvedPeers => {
    const peers = new StarvedPeers()
    peers.reported('b', STARVED, 0)
    return peers
  }

  test('is named even while gossip counts it as dead, but not for long', () => {
    const peers = reported()
    expect([5_000, 8_000, 29_000, 30_000].map((ms) => namedAt(peers, OWN, WITHOUT_B, ms))).toEqual([
      [],
      ['b'],
      ['b'],
      [],
    ])
  })

  test('is forgotten when it reports more CPU time, or responds quickly', () => {
    const better = reported()
    better.reported('b', peer(), 1_000)
    expect(namedAt(better, OWN, WITHOUT_B, 8_000)).toEqual([])
    const live = new Map([...WITHOUT_B, ['b', null]])
    expect(namedAt(reported(), OWN, live, 8_000)).toEqual(['b'])
    expect(namedAt(reported(), { cores: 1, roundTripMs: { b: 2 } }, live, 8_000)).toEqual([])
  })

  test('is not named by a node that is as starved, or in a starved majority', () => {
    expect(namedAt(reported(), { cores: 0.04, roundTripMs: {} }, WITHOUT_B, 8_000)).toEqual([])
    const two = reported()
    two.reported('c', STARVED, 0)
    expect(namedAt(two, OWN, WITHOUT_B, 8_000)).toEqual([])
  })
})

test('the format of a report is frozen, and a malformed one is ignored', () => {
  const text =
    '{"stage":"withdrawn","finding":{"cause":"disk","detail":"d"},"symptom":"cpu","roundTripMs":{"b":2},"syncMs":300,"cores":0.1,"busy":1,"spareConnections":null,"failedLinks":["c"]}'
  expect(encodeSpeedReport(decodeSpeedReport(text)!)).toBe(text)
  expect(decodeSpeedReport(text.replace('{', '{"later":1,'))).toEqual(JSON.parse(text))
  const malformed = [
    '',
    'null',
    '{}',
    text.replace('withdrawn', 'later'),
    text.replace('0.1', '"x"'),
    text.replace('["c"]', '1'),
  ]
  expect(malformed.map(decodeSpeedReport)).toEqual(malformed.map(() => null))
})

test.each([
  ['one node has late links', [200, 200], [200, 5], [200, 5], true],
  ['all links are slow', [200, 80], [60, 200], [70, 90], false],
])('whether a cluster probes if %s', (_, a, b, c, probes) => {
  const reports = [a, b, c].map(([x, y]) => ({ symptom: 'network', roundTripMs: { x, y } }) as unknown as SpeedReport)
  expect(needsProbes(reports)).toBe(probes)
})

test.each([
  [1, null],
  [2, 'network'],
])('with %i late links of five, the symptom is %s', (late, symptom) => {
  const meter = new SpeedMeter()
  for (let peer = 0; peer < 5; peer++) meter.addRoundTrip(`n${peer}`, peer < late ? 200 : 2, 200, 0)
  expect(meter.read(NO_QUOTA).symptom).toBe(symptom)
})
