/** The harmless events, on a cluster that the tests of a suite share. `npm run damage -- --harmless` runs every combination. */
import { afterAll, beforeAll, describe, test } from 'vitest'
import { fewerInCi } from '../../suite/long.ts'
import type { Cluster } from './cluster.ts'
import { runHarmless, startCluster } from './harmless.ts'
import type { EventName } from './harmless-events.ts'

const SUITES = [
  { engine: 'rocksdb', workers: 1, scope: 'all', title: 'on all nodes at once' },
  { engine: 'lmdb', workers: 2, scope: 'all', title: 'on all nodes at once, with workers' },
  { engine: 'lmdb', workers: 1, scope: 'one', title: 'on one node' },
] as const

/** A revert adds a node to the cluster, so it comes last. */
const EVENTS = fewerInCi<EventName>([
  'late-volume',
  'late-store',
  'wrong-store',
  'copied-over',
  'moved',
  'address-limit',
  'reverted',
])

describe.each(fewerInCi(SUITES))('$engine, $title', ({ engine, workers, scope }) => {
  let cluster: Cluster
  beforeAll(async () => {
    cluster = await startCluster({ engine, workers })
  })
  afterAll(() => cluster.end())

  test.each(EVENTS)('all data is served after the event %s', (event) => runHarmless(cluster, { event, scope }))
})
