import { expect, test } from 'vitest'
import type { NodeId } from '../../../../src/domain/ids.ts'
import {
  type NodeLoad,
  nextCheckMs,
  planDrainTargets,
  planMoves,
  REBALANCE_CHECK_MS,
} from '../../../../src/features/maintenance/rebalance-plan.ts'

const load = (id: string, connections: number, reference: string | null = null): NodeLoad => {
  return { id: id as NodeId, name: id, connections, reference }
}

const cases: [string, number[], number, (number | null)[]][] = [
  ['no connections', [0, 0, 0], 20, [null, null, null]],
  ['a single node', [100], 0, [null]],
  ['a new node gets its share', [300, 300, 0], 20, [100, 100, null]],
  ['within the spread nothing moves', [119, 81], 20, [null, null]],
  ['beyond the spread, the whole excess over the mean moves', [121, 79], 20, [21, null]],
  ['a spread of zero', [101, 99], 0, [1, null]],
  ['an indivisible remainder stays', [4, 3, 3], 0, [null, null, null]],
  ['only nodes above the mean move clients', [90, 60, 0], 20, [40, null, null]],
]
test.each(cases)('%s: %j within %i %% gives %j', (_what, counts, spread, expected) => {
  const moves = planMoves(
    counts.map((connections, i) => load(`n${i}`, connections)),
    spread,
  )
  const given = counts.map((_, i) => moves.find(({ from }) => from === `n${i}`)?.count ?? null)
  expect(given).toEqual(expected)
  const mean = Math.ceil(counts.reduce((a, b) => a + b) / counts.length)
  for (const { keep } of moves) expect(keep).toBe(mean)
})

test("clients are redirected in proportion to each node's shortfall", () => {
  const nodes = [load('a', 120, 'a:1'), load('b', 0, 'b:1'), load('c', 30, 'c:1'), load('d', 50, 'd:1')]
  expect(planMoves(nodes, 20)).toEqual([
    {
      from: 'a',
      count: 70,
      keep: 50,
      to: [
        { reference: 'b:1', count: 50 },
        { reference: 'c:1', count: 20 },
      ],
    },
  ])
  const silent = nodes.map((node) => (node.name === 'b' ? { ...node, reference: null } : node))
  expect(planMoves(silent, 20)[0]!.to).toEqual([{ reference: 'c:1', count: 20 }])
})

test('a drained node redirects to all others, most to the least loaded', () => {
  const nodes = [load('a', 90, 'a:1'), load('b', 0, 'b:1'), load('c', 30, 'c:1'), load('d', 60)]
  expect(planDrainTargets(nodes, 'a' as NodeId)).toEqual([
    { reference: 'b:1', count: 60 },
    { reference: 'c:1', count: 30 },
  ])
  // Even an empty node needs a target for the clients that connect later.
  expect(planDrainTargets([load('a', 0), load('b', 9, 'b:1')], 'a' as NodeId)).toEqual([{ reference: 'b:1', count: 1 }])
  expect(planDrainTargets([load('a', 90, 'a:1')], 'a' as NodeId)).toBeNull()
})

test('for any counts, the plan evens the nodes out and moves no more connections than exist', () => {
  for (let seed = 1; seed <= 200; seed++) {
    const counts = Array.from({ length: 1 + (seed % 7) }, (_, i) => (seed * 7_919 * (i + 3)) % 1_000)
    const moves = planMoves(
      counts.map((connections, i) => load(`n${i}`, connections)),
      seed % 50,
    )
    for (const { from, count } of moves) counts[Number(from.slice(1))]! -= count
    const mean = (counts.reduce((a, b) => a + b) + moves.reduce((sum, { count }) => sum + count, 0)) / counts.length
    for (const { from, count } of moves) {
      expect(count).toBeGreaterThan(0)
      expect(counts[Number(from.slice(1))]).toBe(Math.ceil(mean))
    }
  }
})

test('the check interval backs off to an hour while moves do not help, and resets when they do', () => {
  let waited = REBALANCE_CHECK_MS
  for (let i = 0; i < 20; i++) waited = nextCheckMs(100, 100, waited)
  expect(waited).toBe(3_600_000)
  expect(nextCheckMs(100, 51, REBALANCE_CHECK_MS)).toBe(2 * REBALANCE_CHECK_MS)
  expect(nextCheckMs(100, 50, waited)).toBe(REBALANCE_CHECK_MS)
  expect(nextCheckMs(0, 100, waited)).toBe(REBALANCE_CHECK_MS)
  expect(nextCheckMs(100, 0, waited)).toBe(REBALANCE_CHECK_MS)
})
