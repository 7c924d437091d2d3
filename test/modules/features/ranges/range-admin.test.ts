import { expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { NodeNames } from '../../../../src/cluster/node-names.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { RangeAdmin, type RangeOperation } from '../../../../src/features/ranges/range-admin.ts'
import type { RangeCollector } from '../../../../src/features/ranges/range-collector.ts'
import type { RangeStats } from '../../../../src/kv/store/health/metrics.ts'

const [A, B, C] = ['A', 'B', 'C'] as NodeId[] as [NodeId, NodeId, NodeId]

/** Store A, which leads the range unless `leader` names another. `needs` is a node that must always keep a replica. */
function world(leader: NodeId | null = A, needs: NodeId | null = null) {
  const did: unknown[] = []
  const note =
    (name: string) =>
    async (...args: unknown[]) =>
      void did.push([name, ...args])
  const stats = {
    descriptor: {
      id: 'dist-1',
      service: 'dist',
      epoch: { version: 1, confVersion: 1 },
      start: Uint8Array.of(5),
      end: undefined,
      replicas: [A, B].map((store, at) => ({ store, replica: at + 1, role: 'voter' })),
    },
    leads: leader === A,
    lag: { B: 0, C: 1 },
    lastIndex: 9,
  } as unknown as RangeStats
  const range = { leader: leader === null ? null : { node: `n${leader}`, id: leader } }
  const byHand = new RangeAdmin({
    nodes: {
      changeRange: async (to, _range, act) => {
        did.push(['ask', to, act])
        return { done: true, message: 'told' }
      },
    },
    self: A,
    log: silentLogger,
    names: new NodeNames(() => []),
    collector: {
      range: async () => ({ range, nodes: [] }),
      list: async () => ({ ranges: [], next: null, nodes: [] }),
    } as unknown as RangeCollector,
    store: {
      ranges: () => [stats],
      split: note('split'),
      transfer: note('transfer'),
      change: note('change'),
      merge: note('merge'),
    },
    splitKeyNear: (_range, key) => (key[0]! % 2 === 0 ? key : null),
    middleOf: async () => Uint8Array.of(8),
    needsCopy: (_range, store) => store === needs,
    hold: () => {},
    unreachable: async () => ['down'],
    isLeaving: (node) => node === 'leaving',
    clock: { now: () => 0, monotonic: () => 0, after: () => () => {} },
  })
  return { byHand, did }
}

test("an operation runs on the range's leader, local or remote", async () => {
  const here = world()
  expect(await here.byHand.act('dist-1', { type: 'transfer', to: B })).toMatchObject({ done: true })
  await here.byHand.act('dist-1', { type: 'split', key: '0a' })
  await here.byHand.act('dist-1', { type: 'split', key: null })
  expect(here.did).toEqual([
    ['transfer', 'dist-1', 'B'],
    ['split', 'dist', Uint8Array.of(10)],
    ['split', 'dist', Uint8Array.of(8)],
  ])
  const there = world(B)
  const act: RangeOperation = { type: 'move', from: B, to: C }
  expect(await there.byHand.act('dist-1', act)).toEqual({ done: true, message: 'told' })
  expect(there.did).toEqual([['ask', 'B', act]])
})

test('a move adds a learner, waits for it, and swaps the replicas in one change', async () => {
  const { byHand, did } = world()
  expect(await byHand.act('dist-1', { type: 'move', from: B, to: C })).toMatchObject({ done: true })
  expect(did).toEqual([
    ['change', 'dist-1', [{ store: 'C', role: 'learner' }]],
    [
      ...['change', 'dist-1'],
      [
        { store: 'C', role: 'voter' },
        { store: 'B', role: 'none' },
      ],
    ],
  ])
})

test('a node that matches against the range keeps a learner when its vote moves', async () => {
  const { byHand, did } = world(A, B)
  await byHand.act('dist-1', { type: 'move', from: B, to: C })
  expect(did.at(-1)).toEqual([
    ...['change', 'dist-1'],
    [
      { store: 'C', role: 'voter' },
      { store: 'B', role: 'learner' },
    ],
  ])
})

test.each<[string, RangeOperation, RegExp]>([
  ['a key outside', { type: 'split', key: '01' }, /Key 01 is not inside range "dist-1"/],
  ['the first key', { type: 'split', key: '05' }, /Key 05 is not inside range "dist-1"/],
  ['a key that separates related keys', { type: 'split', key: '07' }, /cannot be split at 07/],
  ['a node that is not a voter', { type: 'transfer', to: C }, /Node C is not a voter of range "dist-1"/],
  ['no replica', { type: 'move', from: C, to: B }, /Node C holds no replica/],
  ['a target that is already a voter', { type: 'move', from: A, to: B }, /Node B is already a voter of range "dist-1"/],
  ['the last range', { type: 'merge' }, /no right neighbour/],
])('refused: %s', async (_what, act, message) => {
  const { byHand, did } = world()
  await expect(byHand.act('dist-1', act)).rejects.toThrow(message)
  expect(did).toEqual([])
})

test('fails without a leader, and after a leader change', async () => {
  await expect(world(null).byHand.act('dist-1', { type: 'merge' })).rejects.toMatchObject({ code: 'NO_QUORUM' })
  await expect(world(B).byHand.actLocally('dist-1', { type: 'merge' })).rejects.toMatchObject({ code: 'NOT_LEADER' })
})

test.each([
  ['down', 'the node does not respond'],
  ['leaving', 'the node is being decommissioned'],
])('a replica is not moved to a node that is %s', async (to, reason) => {
  const { byHand, did } = world()
  await expect(byHand.act('dist-1', { type: 'move', from: B, to: to as NodeId })).rejects.toThrow(reason)
  expect(did).toEqual([])
})
