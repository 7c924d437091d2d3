/** Three FlockMQ nodes or three NATS servers, behind one interface. */
import type { Target } from '../../../src/loadgen/spec.ts'
import { LocalCluster, type LocalClusterOptions } from '../../harness/brokers/local-cluster.ts'
import { NatsCluster } from '../../harness/brokers/nats.ts'
import { metricOf } from '../../harness/generator/disk-cost.ts'

const NODES = 3
const START_MS_MAX = 180_000

export interface Site {
  targets: readonly Target[]
  /** Returns the totals that only the servers know. One that they do not report is NaN. */
  scrape(): Promise<{ 'Raft entries': number; hops: number }>
  stop(): Promise<void>
}

export async function startFlockmq(options: Omit<LocalClusterOptions, 'nodes'>): Promise<Site> {
  const cluster = await LocalCluster.start({ ...options, nodes: NODES, msMax: START_MS_MAX })
  return {
    targets: cluster.nodes.map(({ target }) => target),
    async scrape() {
      const pages = (await cluster.metricPages()).join('\n')
      const total = (name: string) => metricOf(pages, name) ?? NaN
      // Every node applies every entry.
      return {
        'Raft entries': total('flockmq_range_entries_total') / NODES,
        hops: total('flockmq_rpc_frames_sent_total'),
      }
    },
    stop: () => cluster.stop(),
  }
}

export async function startNats(): Promise<Site> {
  const nats = await NatsCluster.start()
  return {
    targets: nats.targets,
    scrape: async () => ({ 'Raft entries': NaN, hops: await nats.routedMessages() }),
    stop: () => nats.stop(),
  }
}
