import { compareUtf16 } from '../../base/collections/top-k.ts'
import type { ClusterState, StoreView } from '../../kv/balance/index.ts'

/** A summary of one node's store, built from gossiped reports. */
export interface StoreInfo extends Pick<StoreView, 'id' | 'alive' | 'full' | 'draining' | 'decommissioning'> {
  node: string
  /** The node's availability zone (`node.zone`), or null if it has none. */
  zone: string | null
  /** Set if the node is down because it was stopped cleanly, rather than because it failed. */
  stopped?: true
  /** Free disk space, or null if not reported. */
  freeBytes: number | null
  /**
   * Total size of the ranges that have a replica on this store. Each range's size is the one that its Raft leader
   * reports.
   */
  sizeBytes: number
  /** The number of replicas on the store. `leaders` counts those that lead their range. */
  replicas: number
  leaders: number
}

export interface StoreList {
  stores: StoreInfo[]
}

/** Summarizes every store, sorted by node name. */
export function storesOf(
  { stores, ranges }: ClusterState,
  nameOf: (store: string) => string,
  isStopped: (store: string) => boolean = () => false,
): StoreInfo[] {
  const infos = new Map<string, StoreInfo>()
  for (const { id, zone, alive, full, draining, decommissioning, freeBytes } of stores) {
    infos.set(id, {
      node: nameOf(id),
      id,
      zone: zone === '' ? null : zone,
      alive,
      full,
      draining,
      decommissioning,
      freeBytes: freeBytes === 0 && !full ? null : freeBytes,
      sizeBytes: 0,
      replicas: 0,
      leaders: 0,
      ...(!alive && isStopped(id) && { stopped: true }),
    })
  }
  for (const { descriptor, leaderStore, sizeBytes } of ranges) {
    for (const { store } of descriptor.replicas) {
      const info = infos.get(store)
      if (info === undefined) continue
      info.replicas++
      info.sizeBytes += sizeBytes
      if (store === leaderStore) info.leaders++
    }
  }
  return [...infos.values()].sort((a, b) => compareUtf16(a.node, b.node) || compareUtf16(a.id, b.id))
}
