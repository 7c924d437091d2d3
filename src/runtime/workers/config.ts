import { parseEndpoint } from '../../cluster/underlay/shell/addresses.ts'
import type { Config } from '../../config/index.ts'
import { workerPath } from '../../data-dir/worker-directories.ts'

/**
 * The size of a worker process's storage cache. It can be small, because a worker stores only the subscription routes
 * and the cluster's metadata, and reads both from memory.
 */
const STORE_CACHE_BYTES = 8 * 1024 * 1024

/**
 * Derives a worker's configuration from its node's. The worker has only the mqtt role, and leaves everything that must
 * happen once per node to the main process.
 * @param seed the gossip address of the main process
 */
export function workerConfig(config: Config, index: number, dataPath: string, seed: string): Config {
  const { node, cluster, rpc, store, mqtt } = config
  const gossipPort = node.workerPortsFrom === null ? 0 : node.workerPortsFrom + 2 * (index - 1)
  return {
    ...config,
    node: { ...node, roles: ['mqtt'], workers: 1, workerPortsFrom: null, data: workerPath(dataPath, index) },
    cluster: { ...cluster, port: gossipPort, advertise: hostOf(cluster.advertise), seeds: [seed], expect: null },
    rpc: { ...rpc, port: gossipPort === 0 ? 0 : gossipPort + 1, advertise: hostOf(rpc.advertise) },
    store: { ...store, cacheBytes: STORE_CACHE_BYTES, memtableBytes: STORE_CACHE_BYTES, acceptLoss: false },
    connectors: {},
    mqtt: {
      ...mqtt,
      limits: { ...mqtt.limits, heldBytesMax: Math.ceil(mqtt.limits.heldBytesMax / node.workers) },
      rebalance: { ...mqtt.rebalance, automatic: false },
      sys: { ...mqtt.sys, enabled: false },
    },
  }
}

function hostOf(address: string | null): string | null {
  return address === null ? null : (parseEndpoint(address, 1)?.host ?? null)
}
