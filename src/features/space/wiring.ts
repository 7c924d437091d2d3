import type { TenantId } from '../../domain/ids.ts'
import type { Engine } from '../../kv/engine/engine.ts'
import type { StorageParts } from '../node-parts.ts'
import { type LocalData, SpaceMonitor } from './monitor.ts'
import { SpaceReports } from './reports.ts'
import { spaceRoutes } from './routes.ts'

export interface NodeSpace {
  monitor: SpaceMonitor
  reports: SpaceReports
}

/** Watches this node's disk, and makes this process apply the ceilings of all nodes. */
export function startSpace(parts: StorageParts, engine: Engine): NodeSpace {
  const { context, cluster, ranges, dataPlane, clock, log, stops } = parts
  const reports = new SpaceReports(cluster.overlay.keys)
  const apply = (): void => dataPlane.parts.ceilings.replace(reports.ceilings())
  apply()
  stops.push(reports.watch(apply))
  const stores = (): number =>
    cluster.members().filter(({ state, roles }) => state === 'alive' && roles.includes('inbox')).length
  // A ceiling can no longer protect a disk that is full, and the other nodes have a quorum without it.
  const hasCeilings = (isFull: boolean): boolean => ranges.isOpen('space-ceiling') && !(isFull && stores() >= 3)
  const monitor = new SpaceMonitor({ engine, data: localData(parts), reports, hasCeilings, clock, log })
  // A worker shares the disk of its main process.
  if (context.worker === undefined) monitor.start()
  stops.push(() => monitor.stop())
  return { monitor, reports }
}

export function wireSpace({ space, cluster }: Pick<StorageParts, 'cluster'> & { space: NodeSpace }) {
  return spaceRoutes(space.reports, cluster.names)
}

function localData({ ranges, dataPlane }: StorageParts): LocalData {
  const { inbox, streams } = dataPlane.parts
  const sum = (items: { bytes: number }[]): number => items.reduce((total, { bytes }) => total + bytes, 0)
  return {
    totals() {
      const { sessions, retained } = dataPlane.storedByTenant('replicas')
      const queues = sessions.count(null, 'bytes') + sum(inbox.sizes.connectors())
      return { queues, retained: retained.count(null, 'bytes'), streams: sum(streams.localBytes()) }
    },
    replicas() {
      if (inbox.isCounting()) return null
      return `${ranges.store.ranges().map(({ descriptor }) => descriptor.id)}`
    },
    byTenant() {
      const stored = new Map<string, number>()
      const add = (tenant: string, bytes: number) => stored.set(tenant, (stored.get(tenant) ?? 0) + bytes)
      const { sessions, retained } = dataPlane.storedByTenant('replicas')
      for (const [tenant, { bytes }] of sessions.entries()) add(tenant, bytes)
      for (const [tenant] of retained.entries()) add(tenant, 0)
      for (const { tenant, bytes } of [...inbox.sizes.connectors(), ...streams.localBytes()]) add(tenant, bytes)
      return stored
    },
    largestQueueOf: (tenant) => inbox.sizes.largestOf(tenant),
    listedOf(tenant) {
      const sizes = new Map<string, number>()
      for (const { id, bytes } of streams.localBytes(tenant)) sizes.set(id, (sizes.get(id) ?? 0) + bytes)
      const defined = sizes.size === 0 ? [] : streams.catalog.list(tenant as TenantId)
      const own = defined.map(({ id, name }) => ({ kind: 'stream' as const, id, name, bytes: sizes.get(id) ?? 0 }))
      return [...own, ...inbox.sizes.deadLettersOf(tenant)]
    },
  }
}
