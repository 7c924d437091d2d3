import type { ApiRoute } from '../../../api/index.ts'
import { civilClock } from '../../../base/time/civil-time.ts'
import { CONNECTOR_KIND } from '../../../connectors/manager/records.ts'
import type { NodeId, TenantId } from '../../../domain/ids.ts'
import type { MetaSettings } from '../../../kv/controller/meta-settings.ts'
import { MqttServiceClient } from '../../../mqtt/index.ts'
import { TenantOwners } from '../../backup/restore/owners.ts'
import { restoreTenantsRoute } from '../../backup/restore/routes.ts'
import { FEATURES } from '../../index.ts'
import type { NodeParts } from '../../node-parts.ts'
import { declaredRoles } from '../../users/configured-roles.ts'
import { StateAdmin } from '../state-admin.ts'
import { countConnections } from '../tenant-list.ts'
import { NoticeAcknowledger } from './acknowledger.ts'
import { DeletionAdmin } from './admin.ts'
import { TenantWork } from './deletion.ts'
import { DeletionDriver } from './driver.ts'
import { DeletionHistory } from './history.ts'
import { definitionData, recordData, settingsData } from './metadata.ts'
import { outsideSources } from './outside-sources.ts'
import { tenantDeletionRoutes } from './routes.ts'
import type { TenantData } from './tenant-data.ts'

const CATALOGS = [CONNECTOR_KIND, ...FEATURES.flatMap(({ catalog }) => catalog ?? [])]

export interface TenantDeletion {
  admin: DeletionAdmin
  work: TenantWork
  owners: TenantOwners
}

/** Starts this process's part in deleting tenants. */
export function startTenantDeletion(parts: NodeParts): TenantDeletion {
  const { cluster, ranges, clock, log, stops } = parts
  const { records, metaSettings: meta } = ranges
  const configuredHere = (tenant: TenantId): string[] =>
    Object.keys(parts.plugins.settings.layers(tenant).configured ?? {})
  const data = [
    definitionData(meta, CATALOGS),
    ...featureData(parts),
    {
      ...recordData(records),
      configured: (tenant: TenantId) => declaredRoles(meta.state, tenant).map((name) => `the user role "${name}"`),
    },
    settingsData(meta, configuredHere),
  ]
  const work = new TenantWork()
  const isLeader = (): boolean => ranges.led('cluster').length > 0
  const isDown = (id: NodeId): boolean => {
    if (id === cluster.underlay.self.id) return false
    const member = cluster.underlay.member(id)
    return member === null || member.stopped || member.state === 'dead' || member.state === 'left'
  }
  const history = new DeletionHistory(records)
  const driver = new DeletionDriver({ meta, data, work, history, isLeader, isDown, clock, log }, ranges.meta)
  const acknowledger = startAcknowledger(parts, meta, data, work)
  stops.push(async () => {
    driver.stop()
    acknowledger.stop()
  })
  const comesBack = (tenant: TenantId): string[] => [
    ...data.flatMap((each) => each.configured?.(tenant) ?? []).map((what) => `A configuration file defines ${what}.`),
    ...outsideSources(parts, tenant),
  ]
  const states = new StateAdmin(meta, civilClock(clock), log)
  const mqtt = new MqttServiceClient(cluster.services, () => ranges.isEvicted())
  const clients = { count: async (tenant: TenantId) => ({ connections: await countConnections(mqtt, tenant) }) }
  const admin = new DeletionAdmin({
    meta,
    records,
    states,
    data: [clients, ...data],
    comesBack,
    names: cluster.names,
    clock,
  })
  const accounts = parts.dataPlane.parts.usageAccounts
  const owners = new TenantOwners({ meta, records, history, accounts, deletions: admin })
  return { admin, work, owners }
}

export function wireTenantDeletion({ deletion }: { deletion: TenantDeletion }) {
  return [...tenantDeletionRoutes(deletion.admin), restoreTenantsRoute(deletion.owners)]
}

/** The sessions come first, because they would store their routes and presence again. */
function featureData({ dataPlane }: NodeParts): TenantData[] {
  const all = dataPlane.running.map(({ tenantData }) => tenantData)
  const sessions = all.splice(
    FEATURES.findIndex(({ keySpace }) => keySpace?.name === 'inbox'),
    1,
  )
  return [...sessions, ...all]
}

function startAcknowledger(
  { cluster, ranges, dataPlane, plugins, mqtt, clock, log }: NodeParts,
  meta: MetaSettings,
  data: readonly TenantData[],
  work: TenantWork,
): NoticeAcknowledger {
  const { states, dist, traffic } = dataPlane.parts
  states.onDeleted((tenant) => {
    for (const each of [...data, traffic, plugins.events.drops, plugins.events.queueDrops]) each.forget?.(tenant)
    plugins.forgetLogins(tenant)
  })
  return new NoticeAcknowledger(
    {
      self: cluster.underlay.self.id,
      meta,
      busyTenants: () => {
        const writing = ranges.writingTenants()
        return (tenant) =>
          writing.has(tenant) ||
          work.has(tenant) ||
          dist.isAwaitingLease(tenant) ||
          mqtt?.sessions.hasClients(tenant) === true
      },
      forget: (tenant) => states.reportDeleted(tenant),
      clock,
      log,
    },
    ranges.meta,
  )
}

/** Makes a deletion wait for the requests of a route that changes its tenant. */
export function awaitedByDeletion(route: ApiRoute, { work }: TenantDeletion): ApiRoute {
  if (!('handle' in route) || route.method === 'GET' || !route.path.startsWith('/tenants/:tenant/')) return route
  return { ...route, handle: (request) => work.run(request.params.tenant!, () => route.handle(request)) }
}
