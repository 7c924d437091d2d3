import { expect, test } from 'vitest'
import { formatStores } from '../../../../src/features/ranges/cli/stores.ts'
import { storesOf } from '../../../../src/features/ranges/stores.ts'
import type { ClusterState, RangeView, StoreView } from '../../../../src/kv/balance/index.ts'

function store(id: string, given: Partial<StoreView> = {}): StoreView {
  return {
    id,
    zone: '',
    alive: true,
    deadForMs: 0,
    decommissioning: false,
    draining: false,
    roles: ['dist'],
    freeBytes: 3 * 2 ** 30,
    diskBytes: 0,
    full: false,
    ...given,
  }
}

function range(id: string, leaderStore: string | null, ...holders: string[]): RangeView {
  const replicas = holders.map((holder, at) => ({ store: holder, replica: at + 1, role: 'voter' as const }))
  const descriptor = { id, service: 'dist' as const, epoch: { version: 1, confVersion: 1 }, start: undefined }
  return {
    descriptor: { ...descriptor, end: undefined, replicas },
    leaderStore,
    sizeBytes: 2_048,
    writeLoad: 0,
    queryLoad: 0,
    splitHint: null,
    middleKey: null,
    lag: {},
    busy: false,
    changedForMs: 0,
    ledForMs: 0,
  }
}

test('stores are listed by name with their state, replicas and leaders', () => {
  const clusterState: ClusterState = {
    self: null,
    stores: [
      store('C', { alive: false, freeBytes: 0 }),
      store('A', { zone: 'eu', draining: true, decommissioning: true }),
      store('B', { full: true, freeBytes: 0 }),
    ],
    // Reports may still name a store that has left.
    ranges: [range('dist-1', 'A', 'A', 'B', 'C'), range('dist-2', null, 'A', 'gone')],
  }
  const stores = storesOf(clusterState, (id) => `n-${id}`)
  expect(stores[0]).toEqual({
    node: 'n-A',
    id: 'A',
    zone: 'eu',
    alive: true,
    full: false,
    draining: true,
    decommissioning: true,
    freeBytes: 3 * 2 ** 30,
    sizeBytes: 4_096,
    replicas: 2,
    leaders: 1,
  })
  expect(formatStores({ stores })).toBe(
    `NODE  ZONE  STATE                         FREE     SIZE  REPLICAS  LEADS
n-A   eu    draining, decommissioning  3.0 GiB  4.0 KiB         2      1
n-B   -     full                           0 B  2.0 KiB         1      0
n-C   -     dead                             -  2.0 KiB         1      0
`,
  )
})
