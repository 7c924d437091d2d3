import { listFullQuotas } from '../../admin/tenants/full-quotas.ts'
import { PrefixCheck } from '../../admin/tenants/prefix-check.ts'
import { QuotaAdmin } from '../../admin/tenants/quota-admin.ts'
import { SettingsAdmin } from '../../admin/tenants/settings-admin.ts'
import { StateAdmin } from '../../admin/tenants/state-admin.ts'
import type { ApiRoute } from '../../api/index.ts'
import { tenantStateRoutes } from '../../api/v1/tenant-states.ts'
import { quotaProblemsRoute, quotaRoute, settingsRoutes } from '../../api/v1/tenants.ts'
import { civilClock } from '../../base/time/civil-time.ts'
import { hasMatchingRole } from '../../cluster/roles.ts'
import { storedTenantValues } from '../settings/in-force.ts'
import { countsOf, wireLimits } from './limits.ts'
import type { NodeParts } from './parts.ts'
import { inForceParts } from './settings.ts'

/** Wires the admin services for tenant settings, states and quotas, and returns their API routes. */
export function tenantRoutes(parts: NodeParts): ApiRoute[] {
  const { config, cluster, ranges, services, plugins, workers, clock, log } = parts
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
    quotaRoute(new QuotaAdmin({ nodes: cluster.nodes, quotas, settings, retain: services.parts.retain }), (tenant) =>
      countsOf(parts, tenant),
    ),
    quotaProblemsRoute(() => listFullQuotas({ nodes: cluster.nodes, queues: services.parts.inbox.queues })),
    ...wireLimits(gates, services),
  ]
}

/**
 * Starts the check for tenants that already use a newer topic prefix, if this node has all routes. If this start opens the
 * prefix's gate, it waits for the check, for at most `msMax`, so that the node's first client can use the feature.
 */
export async function startPrefixCheck(
  { config, cluster, ranges, services, plugins, clock, log, stops }: NodeParts,
  msMax: number,
): Promise<void> {
  if (!hasMatchingRole(config.node.roles)) return
  const { dist, retain } = services.parts
  const access = { meta: ranges.metaRanges, local: ranges.meta }
  const check = new PrefixCheck({ ...access, dist, retain: retain.exporter, settings: plugins.settings, clock, log })
  stops.push(async () => check.stop())
  check.start()
  await check.settled(cluster.underlay.self.id, msMax)
}
