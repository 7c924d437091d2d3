import { expect, test } from 'vitest'
import { clusterHealth, type NodeCondition } from '../../../../src/features/overview/cluster-health.ts'

type Change = Partial<NodeCondition>

const UP = {
  stopped: false,
  draining: false,
  decommissioning: false,
  connections: 0,
  health: { ready: true, reasons: [] },
}
const DOWN: Change = { health: null, unreachable: null }
const FULL: Change = { health: { ready: true, reasons: [{ message: 'Disk almost full' }] } }
const SLOW: Change = { slow: { cause: 'cpu', message: 'n3 is slow (cpu)' } }
const CAUSE = 'by a partition or by node failures, and 4 ranges have no quorum.'

test.each<[Change[], number, string, boolean, string]>([
  [[{}], 0, 'healthy', false, 'The node is up and all data is available.'],
  [[{}, {}, {}], 0, 'healthy', false, 'All 3 nodes are up and all data is available.'],
  [[{ unreachable: ['n3'] }, {}, DOWN], 0, 'degraded', false, '2 of 3 nodes are up: n3 is unreachable.'],
  [[{}, {}, { ...DOWN, stopped: true }], 0, 'degraded', false, '2 of 3 nodes are up: n3 is stopped.'],
  [[{}, DOWN, DOWN], 4, 'unavailable', true, `n1 is cut off from n2 and n3 ${CAUSE}`],
  [[{}, {}, DOWN, DOWN, DOWN], 0, 'degraded', false, '2 of 5 nodes are up: n3, n4 and n5 are unreachable.'],
  [[{}, {}, {}, DOWN, DOWN], 4, 'unavailable', true, `n1, n2 and n3 are cut off from n4 and n5 ${CAUSE}`],
  [[{}, { unreachable: ['n3'] }, {}], 0, 'degraded', true, 'The network is partitioned: n2 cannot reach n3.'],
  [[{ unreachable: ['n3'] }, {}, SLOW], 0, 'degraded', false, 'n3 is slow (cpu).'],
  [[{}, {}, { ...DOWN, ...SLOW }], 0, 'degraded', false, 'n3 is slow (cpu).'],
  [[{}, FULL, { draining: true }], 0, 'degraded', false, 'n2 is degraded: Disk almost full.'],
  [[{}, { draining: true }], 0, 'degraded', false, 'All 2 nodes are up, but n2 is drained.'],
  [
    [{}, { draining: true, connections: 36 }],
    0,
    'degraded',
    false,
    'All 2 nodes are up, but n2 is being drained: 36 clients remain.',
  ],
  [[{}, { decommissioning: true }], 0, 'degraded', false, 'All 2 nodes are up, but n2 is being decommissioned.'],
  [[{}, {}], 1, 'unavailable', false, 'All 2 nodes are up, and 1 range has no quorum.'],
])('cluster health %#', (changes, rangesWithoutQuorum, level, partitioned, sentence) => {
  const nodes = changes.map((change, i) => ({ id: `n${i + 1}`, name: `n${i + 1}`, unreachable: [], ...UP, ...change }))
  const tolerance = { nodeFailures: 0, limitedBy: [], rangesWithoutQuorum }
  expect(clusterHealth(nodes, tolerance, rangesWithoutQuorum === 4)).toEqual({ level, partitioned, sentence })
})
