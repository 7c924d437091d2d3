import type { Landscape } from '../../kv/balance/index.ts'

/** The store of one node, as all of them tell. */
export interface StoreInfo {
  node: string
  id: string
  /** Null: it tells none. */
  zone: string | null
  alive: boolean
  /** Set if it is not alive because its node was stopped cleanly. */
  stopped?: true
  /** It has too little space to go on: it takes only what frees some. */
  full: boolean
  /** Gives its leaders to others, keeps its replicas. */
  draining: boolean
  /** Gives all away, and leaves for ever. */
  decommissioning: boolean
  /** Of its disk; null: it does not tell. */
  freeBytes: number | null
  /** Of the ranges that it holds, as their leaders measure them. */
  sizeBytes: number
  /** Ranges that it holds, and those of them that it leads. */
  replicas: number
  leaders: number
}

export interface StoreList {
  stores: StoreInfo[]
}

/** By the names of their nodes. */
export function storesOf(
  { stores, ranges }: Landscape,
  nameOf: (store: string) => string,
  isStopped: (store: string) => boolean = () => false,
): StoreInfo[] {
  const infos = new Map<string, StoreInfo>()
  for (const { id, zone, alive, full, draining, decommissioning, freeBytes } of stores) {
    infos.set(id, {
      ...{ node: nameOf(id), id, zone: zone === '' ? null : zone, alive, full, draining, decommissioning },
      ...{ freeBytes: freeBytes === 0 && !full ? null : freeBytes, sizeBytes: 0, replicas: 0, leaders: 0 },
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
  return [...infos.values()].sort((a, b) => compare(a.node, b.node) || compare(a.id, b.id))
}

function compare(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0
}
