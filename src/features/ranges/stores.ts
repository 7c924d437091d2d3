import type { Static } from '@sinclair/typebox'
import { compareUtf16 } from '../../base/collections/top-k.ts'
import type { ClusterState } from '../../kv/balance/index.ts'
import type { STORES } from './schemas.ts'

/** A summary of one node's store, built from gossiped reports. */
export type StoreInfo = StoreList['stores'][number]

export type StoreList = Static<typeof STORES>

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
