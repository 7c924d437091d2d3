import { firstUserKeys } from '../../auth/builtin/first-user.ts'
import { civilClock } from '../../base/time/civil-time.ts'
import { hasMatchingRole } from '../../cluster/roles.ts'
import { hasUnstoredUsers } from '../../config/auth-providers.ts'
import { CONNECTOR_KIND } from '../../connectors/manager/records.ts'
import { DEFAULT_TENANT, type TenantId } from '../../domain/ids.ts'
import { GROUP_KIND } from '../../groups/records.ts'
import type { MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { RecordTable } from '../../kv/records/index.ts'
import { STREAMS_SECTION } from '../../stream/index.ts'
import { COUNTED, type CountedName } from '../../tenant/count-quotas.ts'
import { storedTenantValues } from '../config/agreed/in-force.ts'
import { inForceParts } from '../config/agreed/wiring.ts'
import type { NodeParts, ServingParts } from '../node-parts.ts'
import { listFullQuotas } from './full-quotas.ts'
import { limitRoutes } from './limit-routes.ts'
import { LimitsAdmin } from './limits-admin.ts'
import { DefaultLifting } from './migrations/default-lifting.ts'
import { PrefixCheck } from './migrations/prefix-check.ts'
import { QuotaAdmin } from './quota-admin.ts'
import type { CountInfo } from './routes.ts'
import { quotaProblemsRoute, quotaRoute, settingsRoutes, tenantsRoute } from './routes.ts'
import { SettingsAdmin } from './settings-admin.ts'
import { StateAdmin } from './state-admin.ts'
import { tenantStateRoutes } from './state-routes.ts'
import { TenantLister } from './tenant-list.ts'

/** Wires the admin classes for tenant settings, states and quotas, and returns their API routes. */
export function wireTenants(parts: NodeParts) {
  const { config, ranges, dataPlane, plugins, workers, clock, log } = parts
  const { settings, quotas } = plugins
  const { metaRanges: meta, meta: observer, metaSettings: gates } = ranges
  const stored = (entry: string) => storedTenantValues(entry, inForceParts(parts))
  return [
    ...settingsRoutes(
      new SettingsAdmin({
        meta,
        state: () => observer.state,
        gates,
        settings,
        limits: config.mqtt.limits,
        stored,
        workers,
        log,
      }),
    ),
    ...tenantStateRoutes(new StateAdmin(gates, civilClock(clock), log)),
    quotaRoute(
      new QuotaAdmin({ nodes: parts.nodeClient, quotas, settings, retain: dataPlane.parts.retain }),
      (tenant) => countsOf(parts, tenant),
    ),
    quotaProblemsRoute(() => listFullQuotas({ nodes: parts.nodeClient, queues: dataPlane.parts.inbox.queues })),
    ...limitRoutes(createLimitsAdmin(gates, dataPlane)),
  ]
}

export function wireTenantList({ mqttClient, diagnostics, dataPlane }: ServingParts) {
  return [tenantsRoute(new TenantLister(mqttClient, diagnostics), dataPlane.parts.states)]
}

/**
 * Starts the check for tenants that already use a newer topic prefix, if this node has all routes. If this start opens the
 * prefix's gate, it waits for the check, for at most `msMax`, so that the node's first client can use the feature.
 */
export async function startPrefixCheck(
  { config, cluster, ranges, dataPlane, plugins, clock, log, stops }: NodeParts,
  msMax: number,
): Promise<void> {
  if (!hasMatchingRole(config.node.roles)) return
  const { dist, retain } = dataPlane.parts
  const access = { meta: ranges.metaRanges, local: ranges.meta }
  const check = new PrefixCheck({ ...access, dist, retain: retain.exporter, settings: plugins.settings, clock, log })
  stops.push(async () => check.stop())
  check.start()
  await check.settled(cluster.underlay.self.id, msMax)
}

/** Starts replacing the former defaults after an upgrade. If this start opens their gate, it waits for at most `msMax`. */
export async function startDefaultLifting(
  { config, cluster, ranges, dataPlane, plugins, clock, log, stops }: NodeParts,
  msMax: number,
): Promise<void> {
  if (!config.node.roles.includes('mqtt')) return
  const self = cluster.underlay.self.id
  const { authBuiltin, tenantFromUser } = config.plugins
  const configured = firstUserKeys({ ...authBuiltin.firstUser, tenantFromUser }).filter(
    ({ table }) => table === 'roles',
  )
  const lifting = new DefaultLifting({
    meta: ranges.metaRanges,
    local: ranges.meta,
    sessions: dataPlane.parts.inbox.expiryLifter,
    records: ranges.records,
    settings: plugins.settings,
    // The file may no longer have the block that `flockmq init` wrote.
    backendRoles: [...configured, { table: 'roles', tenant: DEFAULT_TENANT, name: 'backend' }],
    hasUnstoredUsers: hasUnstoredUsers(config),
    rank: () => Math.max(0, ranges.clusterSettings.withRole('mqtt').indexOf(self)),
    clock,
    log,
  })
  stops.push(async () => lifting.stop())
  lifting.start()
  await lifting.settled(self, msMax)
}

function createLimitsAdmin(meta: MetaSettings, { parts }: NodeParts['dataPlane']): LimitsAdmin {
  return new LimitsAdmin(meta, {
    streamsMax: STREAMS_SECTION,
    declaredGroupsMax: GROUP_KIND.section,
    connectorsMax: CONNECTOR_KIND.section,
    ruleTenantsMax: parts.ruleLists.section,
    ruleBytesMax: parts.ruleLists.section,
  })
}

/** Returns a tenant's use of its quotas on definitions, from this node's copy of the cluster metadata. */
function countsOf({ config, ranges, dataPlane, plugins }: NodeParts, tenant: TenantId): CountInfo[] {
  const { meta, records } = ranges
  const streams = dataPlane.parts.streams.catalog.list(tenant)
  const connectors = [...(meta.state.settings.get(CONNECTOR_KIND.section)?.keys() ?? [])]
  const rows = (table: RecordTable): number | null => (records.loaded ? records.count(table, tenant) : null)
  const used: Record<CountedName, number | null> = {
    streams: streams.length,
    partitionsPerStream: streams.reduce((most, { partitions }) => Math.max(most, partitions), 0),
    declaredGroups: dataPlane.parts.groups.list(tenant).length,
    connectors: connectors.filter((key) => key.startsWith(`${tenant}/`)).length,
    ...dataPlane.parts.ruleLists.sizeOf(tenant),
    users: rows('users'),
    roles: rows('roles'),
    tokens: rows('tokens'),
    bans: rows('bans'),
  }
  const settings = plugins.settings.of(tenant)
  const limits = { ...settings, usersMax: Math.min(settings.usersMax, config.api.usersPerTenantMax) }
  return COUNTED.map((name) => ({ name, kind: 'total', used: used[name], limit: limits[`${name}Max`] }))
}
