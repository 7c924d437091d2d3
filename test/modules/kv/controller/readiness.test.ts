import { expect, test } from 'vitest'
import { metadataOf } from '../../../../src/cluster/member-metadata.ts'
import { STATEFUL_ROLES } from '../../../../src/cluster/roles.ts'
import { Readiness, type ReadinessOptions } from '../../../../src/kv/controller/readiness.ts'

const nameOf = (id: string) => `n${id}`

/** Returns the health of node 1 of three, whose ranges have no leader yet. Each digit is a node. */
function healthWith(gossiping: string, inStandby: string) {
  const member = (id: string) => ({
    id,
    state: 'alive',
    metadata: metadataOf({ name: nameOf(id), version: '1', zone: null, roles: ['mqtt', ...STATEFUL_ROLES], rpc: null }),
  })
  const replicas = [...'123'].map((store) => ({ store, role: 'voter' }))
  const ranges = ['dist', 'inbox'].map((service) => ({ id: service, service, replicas }))
  return new Readiness({
    underlay: { self: member('1'), members: () => [...gossiping].map(member) },
    keys: { get: () => null },
    peers: { linkState: () => 'open', clocks: { apart: new Map() } },
    store: { health: () => [] },
    storeReports: { ranges: () => [], store: () => null },
    catalog: { leaderless: () => ({ ranges, gaps: [] }), isStuck: () => false },
    slowNodes: { health: () => [], isShortOfCpu: () => false },
    meta: () => ({ cluster: {}, members: new Map(), gone: new Map() }),
    clock: { monotonic: () => 0 },
    nameOf,
    isInStandby: (id: string) => inStandby.includes(id),
  } as unknown as ReadinessOptions).health()
}

test('a node is ready with one of its two peers in standby', () => {
  expect(healthWith('23', '2')).toMatchObject({ ready: true, reasons: [] })
})

test.each([
  ['', '', 'n2, n3'],
  ['2', '2', 'n2 in standby, n3'],
  ['23', '23', 'n2 in standby, n3 in standby'],
])(
  'with the peers "%s" in gossip and "%s" in standby, a node is not ready and names them',
  (gossiping, inStandby, names) => {
    const { ready, reasons } = healthWith(gossiping, inStandby)
    expect(ready).toBe(false)
    expect(reasons[0]!.message).toContain(`cannot reach ${names}`)
  },
)
