import { expect, test } from 'vitest'
import { Availability, type NodeView, type RangeState } from '../../../../src/kv/controller/availability.ts'
import { decodeReport, encodeReport, NO_FAULTS } from '../../../../src/kv/controller/node-report.ts'
import type { KeySpaceName } from '../../../../src/kv/range/coprocessor.ts'

type Faults = Record<string, Partial<NodeView>>

/** The first voter leads, unless it is down. Each letter is a node. */
function range(service: KeySpaceName, voters: string): RangeState {
  const replicas = [...voters].map((store, index) => ({ store, replica: index + 1, role: 'voter' as const }))
  const epoch = { version: 1, confVersion: 1 }
  const descriptor = { id: `${service}-1`, service, start: undefined, end: undefined, epoch, replicas }
  return { descriptor, leader: voters[0]!, stuck: false }
}

const RANGES = [range('cluster', 'abcde'), range('dist', 'abc'), range('inbox', 'cde')]

function viewFrom(self: string, faults: Faults, ranges = RANGES): Availability {
  const nodes = [...'abcde'].map((id): [string, NodeView] => {
    const flags = { up: true, servesClients: true, draining: false, blocked: false, diskFull: false }
    return [id, { id, name: id, zone: null, ...flags, failedLinks: new Set(), halted: new Set(), ...faults[id] }]
  })
  return new Availability({ self, nodes: new Map(nodes), members: [...'abcde'], ranges, gaps: [] })
}

const each = (ids: string, fault: Partial<NodeView>): Faults => Object.fromEntries([...ids].map((id) => [id, fault]))
const links = (ids: string) => ({ failedLinks: new Set(ids) })
const DOWN = { up: false }

test.each<[string, Faults, string]>([
  ['no fault', {}, ''],
  ['no other node can dial it', each('abcd', links('e')), 'e'],
  ['a link between followers is down', { b: links('d') }, ''],
  ['a link to a leader is down', { e: links('a') }, 'e'],
  ['its disk is full', { b: { diskFull: true } }, 'b'],
  ["its disk and the leaders' disks are full", each('abc', { diskFull: true }), ''],
  ['its disk is full and the others are drained', { ...each('acde', { draining: true }), b: { diskFull: true } }, ''],
  ['its disk is full and the others load routes', { ...each('acde', { blocked: true }), b: { diskFull: true } }, ''],
  ['its routes have halted', { b: { halted: new Set(['dist-1']) } }, 'b'],
  ['its inbox replica has halted', { d: { halted: new Set(['inbox-1']) } }, ''],
  ['all replicas have halted', each('abcde', { halted: new Set(['dist-1']) }), ''],
  ['two nodes are down', each('ab', DOWN), ''],
  ['three nodes are down, with the quorum of one data range', each('cde', DOWN), ''],
  ['three nodes are down, with all quorums', each('bcd', DOWN), 'ae'],
  ['three nodes without clients are down', each('bcd', { up: false, servesClients: false }), ''],
])('nodes that report not ready when %s', (_name, faults, expected) => {
  const running = [...'abcde'].filter((id) => faults[id]?.up !== false)
  expect(running.filter((id) => viewFrom(id, faults).reasonToUseOtherNode() !== null).join('')).toBe(expected)
})

/** Returns the nodes that are ready while the network is split between `side` and the other nodes. */
function readyInSplit(side: string, ranges: RangeState[]): string {
  const rest = [...'abcde'].filter((id) => !side.includes(id)).join('')
  const viewOf = (id: string) => viewFrom(id, each(side.includes(id) ? rest : side, DOWN), ranges)
  return [...'abcde'].filter((id) => viewOf(id).reasonToUseOtherNode() === null).join('')
}

const rangesOf = (service: KeySpaceName, voters: string) => voters.split(' ').map((ids) => range(service, ids))

test.each([
  ['abc', 'abc', 'abc', 'ab'],
  ['bcd', 'bcd', 'bcd', 'cde'],
  ['abc', 'abc', 'cde', 'ab'],
  ['abc', 'abc abd cde', 'abc', 'ab'],
  ['abc', 'abc bcd cde', 'abc', 'ab'],
  ['abc', 'cde', 'abc', 'abcde'],
  ['abc cde', 'abc cde', 'abc', 'abcde'],
  ['abc cde', 'abc bcd cde', 'abc', 'cde'],
])(
  'ab is split from cde, with dist on %s, inbox on %s and retain on %s: %s are ready',
  (dist, inbox, retain, ready) => {
    const data = [
      ...rangesOf('dist', dist),
      ...rangesOf('inbox', inbox),
      range('retain', retain),
      range('stream', 'cde'),
    ]
    for (const meta of ['abc', 'abcde']) expect(readyInSplit('ab', [range('cluster', meta), ...data])).toBe(ready)
  },
)

test('a failed link counts as a partition before gossip does, unless its other end reports it too', () => {
  const ranges = [range('dist', 'abc'), range('inbox', 'abc')]
  const faults = { a: links('b'), c: DOWN }
  expect(viewFrom('a', faults, ranges).reasonToUseOtherNode()).toMatch(/is cut off .* cannot reach b, c$/)
  expect(viewFrom('b', faults, ranges).reasonToUseOtherNode()).toBeNull()
  expect(viewFrom('a', { b: links('a'), ...faults }, ranges).reasonToUseOtherNode()).toBeNull()
})

test('wherever the ranges are, a split in two leaves a side ready', () => {
  const subsets = Array.from({ length: 31 }, (_, mask) => [...'abcde'].filter((_, bit) => mask & (1 << bit)).join(''))
  for (const voters of subsets.filter(({ length }) => length % 2 === 1)) {
    const ranges = [...rangesOf('dist', 'abc bde'), ...rangesOf('inbox', `${voters} ace`)]
    for (const side of subsets.slice(1, 16)) expect(readyInSplit(side, ranges)).not.toBe('')
  }
})

test('whichever links fail, at least one node stays ready', () => {
  const pairs = [...'abcde'].flatMap((a) => [...'abcde'].filter((b) => a < b).map((b) => [a, b] as const))
  for (let mask = 0; mask < 2 ** pairs.length; mask++) {
    const failed = pairs.filter((_, bit) => mask & (1 << bit))
    const linksOf = (id: string) => links(failed.flatMap(([a, b]) => (a === id ? b : [])).join(''))
    const faults = Object.fromEntries([...'abcde'].map((id) => [id, linksOf(id)]))
    expect([...'abcde'].some((id) => viewFrom(id, faults).reasonToUseOtherNode() === null)).toBe(true)
  }
})

test.each<[string, Faults, number]>([
  ['a', {}, 0],
  ['abc', {}, 1],
  ['abc', each('e', DOWN), 1],
  ['abc', each('c', DOWN), 0],
  ['abc', { c: links('a') }, 0],
  ['abc', each('bc', DOWN), 0],
  ['abcde', {}, 2],
  ['abcde', { e: { halted: new Set(['inbox-1']) } }, 1],
])('failures tolerated with voters %s and faults %j', (voters, faults, expected) => {
  const ranges = [range('cluster', 'abcde'), range('inbox', voters)]
  expect(viewFrom('a', faults, ranges).tolerance().nodeFailures).toBe(expected)
})

test.each(['', 'c', 'bc'])('nodes "%s" that a report shows as down count as failed before gossip agrees', (down) => {
  const ranges = [range('inbox', 'abc')]
  const view = viewFrom('a', {}, ranges)
  expect(view.without([...down]).tolerance()).toEqual(viewFrom('a', each(down, DOWN), ranges).tolerance())
  expect(view.tolerance().nodeFailures).toBe(1)
})

/** One letter for the zone of each node, or `-` for none. */
const zoned = (zones: string, faults: Faults = {}): Faults =>
  Object.fromEntries([...'abcde'].map((id, at) => [id, { zone: zones[at] === '-' ? null : zones[at]!, ...faults[id] }]))

test.each<[string, string, Faults, number, string]>([
  ['xyzxy', 'abc', {}, 1, 'cluster-1,inbox-1'],
  ['xyzxy', 'abd', {}, 0, 'inbox-1'],
  ['xyzxx', 'abc', {}, 0, 'cluster-1'],
  ['xxxxx', 'abc', {}, 0, 'cluster-1,inbox-1'],
  ['xyxyx', 'abc', {}, 0, 'cluster-1,inbox-1'],
  ['vwxyz', 'abcde', {}, 2, 'cluster-1,inbox-1'],
  ['vwxyz', 'abc', {}, 1, 'inbox-1'],
  ['xyzxy', 'abc', each('e', DOWN), 0, 'cluster-1'],
  ['xyzxy', 'abc', each('bc', DOWN), 0, 'inbox-1'],
  ['vwxyz', 'abc', { c: links('a') }, 0, 'inbox-1'],
  ['xy-vw', 'abc', {}, 0, 'inbox-1'],
  ['xyzv-', 'abc', {}, 1, 'cluster-1,inbox-1'],
])('zone failures tolerated with zones %s, voters %s and faults %j', (zones, voters, faults, failures, limitedBy) => {
  const ranges = [range('cluster', 'abcde'), range('inbox', voters)]
  expect(viewFrom('a', zoned(zones, faults), ranges).tolerance().zones).toMatchObject({
    failures,
    limitedBy: limitedBy.split(','),
  })
})

test('zones are reported only if a node has one, with the voters that have none', () => {
  expect(viewFrom('a', {}).tolerance()).not.toHaveProperty('zones')
  const { zones } = viewFrom('a', zoned('xy-z-', each('d', DOWN)), [range('inbox', 'abc')]).tolerance()
  expect(zones).toMatchObject({ count: 3, nodesWithoutZone: ['c'] })
})

test('a drained node counts as stopped when another one is drained', () => {
  expect(viewFrom('a', {}).rangesNeedingSelf()).toEqual([])
  expect(viewFrom('a', { b: { draining: true } }).rangesNeedingSelf()).toEqual(['dist-1'])
})

test('the gossiped report keeps its format, and a malformed one shows no faults', () => {
  const report = { blocked: true, failedLinks: ['a'], halted: ['dist-1'] }
  const text = '{"blocked":true,"failedLinks":["a"],"halted":["dist-1"]}'
  expect(encodeReport(report)).toBe(text)
  expect(decodeReport(Buffer.from(text))).toEqual(report)
  for (const bad of ['', 'null', '{"failedLinks":7,"halted":[1]}'])
    expect(decodeReport(Buffer.from(bad))).toEqual(NO_FAULTS)
})
