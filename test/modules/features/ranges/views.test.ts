import { expect, test } from 'vitest'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { formatExplained, formatRanges } from '../../../../src/features/ranges/cli/ranges.ts'
import {
  mergePages,
  pageOf,
  type QueriedNode,
  type RangeQuery,
  rangeOf,
} from '../../../../src/features/ranges/views.ts'
import type { ReportedRange } from '../../../../src/kv/controller/store-reports.ts'
import type { RangeDescriptor } from '../../../../src/kv/range/coprocessor.ts'
import type { RangeStats } from '../../../../src/kv/store/health/metrics.ts'

const ALL: RangeQuery = { service: null, id: null, after: '', limit: 1_000 }

function descriptor(id: string, confVersion = 4): RangeDescriptor {
  const replicas = ['A', 'B', 'C'].map((store, at) => {
    return { store, replica: at + 1, role: store === 'C' ? ('learner' as const) : ('voter' as const) }
  })
  return { id, service: 'dist', epoch: { version: 1, confVersion }, start: undefined, end: undefined, replicas }
}

function stats(id: string, given: Partial<RangeStats> = {}): RangeStats {
  return {
    descriptor: descriptor(id),
    role: 'follower',
    replica: 1,
    leads: false,
    term: 3,
    leaderStore: 'A',
    lastIndex: 20,
    commit: 19,
    index: 18,
    hash: 0,
    joint: false,
    quiescent: false,
    commands: 0,
    bytes: 0,

    streams: 0,
    halted: null,
    logBytes: 3_000,
    taken: { commands: 0, queries: 0 },
    splitHint: null,
    lag: {},
    refused: 0,
    ...given,
  }
}

const leading = (id: string) => stats(id, { role: 'leader', leads: true, lag: { B: 7, C: null } })

function gossiped(id: string): ReportedRange {
  return {
    descriptor: descriptor(id),
    term: 3,
    sizeBytes: 2_048,
    writeLoad: 12,
    queryLoad: 3,
    splitHint: null,
    middleKey: null,
    lag: {},
    busy: false,
    leader: 'A' as NodeId,
    changedForMs: 0,
    ledForMs: 0,
  }
}

const nameOf = (store: string) => `n${store}`

test('paging shows every range once, complete and in order', () => {
  const ids = Array.from({ length: 25 }, (_, i) => `dist-${String(i).padStart(2, '0')}`)
  const onA = ids.map(leading)
  // The other store has every third range, so its pages reach further.
  const onB = ids.filter((_, i) => i % 3 === 0).map((id) => stats(id))
  const seen: string[] = []
  let after: string | null = ''
  while (after !== null) {
    const query: RangeQuery = { ...ALL, after, limit: 4 }
    const pages = new Map([
      ['A', pageOf(onA, query)],
      ['B', pageOf(onB, query)],
    ])
    expect(pages.get('A')!.ranges.length).toBeLessThanOrEqual(4)
    const { groups, next } = mergePages(pages, ids.map(gossiped), query)
    for (const group of groups) {
      seen.push(group.id)
      const held = onB.some((each) => each.descriptor.id === group.id)
      expect([...group.reports.keys()]).toEqual(held ? ['A', 'B'] : ['A'])
    }
    after = next
  }
  expect(seen).toEqual(ids)
})

test('filters by service and by range', () => {
  const all = [leading('dist-1'), stats('dist-2')]
  expect(pageOf(all, { ...ALL, service: 'inbox' })).toEqual({ ranges: [], more: false })
  expect(pageOf(all, { ...ALL, id: 'dist-2' }).ranges.map(({ id }) => id)).toEqual(['dist-2'])
})

test("shows the newest descriptor, the leader of the highest term, and each replica's own state", () => {
  const pages = new Map([
    ['A', pageOf([leading('dist-1')], ALL)],
    ['B', pageOf([stats('dist-1', { descriptor: descriptor('dist-1', 3), halted: 'It differs' })], ALL)],
    ['D', pageOf([stats('dist-1', { leads: true, term: 2 })], ALL)],
  ])
  const { groups } = mergePages(pages, [gossiped('dist-1')], ALL)
  const range = rangeOf(groups[0]!, nameOf, (store) => store !== 'C')
  expect(range).toMatchObject({ epoch: { confVersion: 4 }, term: 3, leader: { node: 'nA', id: 'A' }, sizeBytes: 2_048 })
  expect(range.replicas).toEqual([
    expect.objectContaining({ node: 'nA', kind: 'voter', role: 'leader', lag: 0, applied: 18, note: 'ok' }),
    expect.objectContaining({ node: 'nB', role: 'follower', lag: 7, halted: 'It differs', note: 'It differs' }),
    expect.objectContaining({ node: 'nC', kind: 'learner', role: null, lag: null, note: 'node does not respond' }),
  ])
})

test("a range whose nodes do not respond is shown from its leader's last report", () => {
  const { groups, next } = mergePages(new Map(), [gossiped('dist-1')], ALL)
  const range = rangeOf(groups[0]!, nameOf, () => false)
  expect(range).toMatchObject({ leader: { node: 'nA' }, term: 3, writeLoad: 12 })
  expect(range.replicas.map(({ note }) => note)).toEqual(new Array(3).fill('node does not respond'))
  expect(next).toBeNull()
})

test('a stale report of a range that none of its nodes has is not shown', () => {
  const pages = new Map(['A', 'B', 'C'].map((store) => [store, pageOf([], ALL)]))
  expect(mergePages(pages, [gossiped('dist-1')], ALL)).toEqual({ groups: [], next: null })
})

test('notes an uninitialized replica, and one that does not respond to its leader', () => {
  const pages = new Map([
    ['A', pageOf([leading('dist-1')], ALL)],
    ['C', pageOf([stats('dist-1', { role: 'learner' })], ALL)],
  ])
  const { groups } = mergePages(pages, [], ALL)
  const range = rangeOf(groups[0]!, nameOf, () => true)
  expect(range.replicas.map(({ note }) => note)).toEqual([
    'ok',
    'waiting for a snapshot',
    'not responding to the leader',
  ])
  expect(range.sizeBytes).toBeNull()
})

test('formats the range table and the explanation of one range', () => {
  const pages = new Map([
    ['A', pageOf([leading('dist-1')], ALL)],
    ['B', pageOf([stats('dist-1')], ALL)],
  ])
  const { groups } = mergePages(pages, [gossiped('dist-1')], ALL)
  const range = rangeOf(groups[0]!, nameOf, (store) => store !== 'C')
  const node = (id: string, error: string | null): QueriedNode => {
    return { name: nameOf(id), id: id as NodeId, state: 'alive', error }
  }
  const nodes = [node('A', null), node('B', null), node('C', 'too late')]
  expect(formatRanges({ nodes, ranges: [range] })).toBe(
    `1 ranges on 3 nodes, * marks the leading node
node nC did not respond: too late
RANGE   NODE  KIND     ROLE      TERM  EPOCH  COMMIT  APPLIED  LAG      LOG     SIZE  WRITES/S  QUERIES/S  NOTE
dist-1  nA*   voter    leader       3  1/4        19       18    0  2.9 KiB  2.0 KiB        12          3  ok
dist-1  nB    voter    follower     3  1/4        19       18    7  2.9 KiB        -         -          -  ok
dist-1  nC    learner  -            3  1/4         -        -    -        -        -         -          -  node does not respond
`,
  )
  expect(formatExplained({ range: { ...range, start: '61', end: null }, nodes: [], sentences: ['It waits'] })).toBe(
    'range dist-1 of dist: keys from 61\n  term 3, epoch 1/4, leader nA\n  It waits\n',
  )
})

test('a replica with a small lag is ok, since all replicas lag under load', () => {
  const notes = [3, 1_000, 1_001].map((lag) => {
    const pages = new Map([
      ['A', pageOf([{ ...leading('dist-1'), lag: { B: lag, C: 0 } }], ALL)],
      ['B', pageOf([stats('dist-1')], ALL)],
    ])
    const range = rangeOf(mergePages(pages, [], ALL).groups[0]!, nameOf, () => true)
    return range.replicas.find(({ id }) => id === 'B')!.note
  })
  expect(notes).toEqual(['ok', 'ok', 'catching up'])
})
