import { QuotaAdmin } from '../../admin/tenants/quota-admin.ts'
import { SettingsAdmin } from '../../admin/tenants/settings-admin.ts'
import type { ApiRoute } from '../../api/index.ts'
import { quotaRoute, settingsRoutes } from '../../api/v1/tenants.ts'
import type { NodeParts } from './parts.ts'

/** Wires the admin services for tenant settings and quotas, and returns their API routes. */
export function tenantRoutes({ config, cluster, ranges, services, plugins, log }: NodeParts): ApiRoute[] {
  const { settings, quotas } = plugins
  const { metaRanges: meta, meta: observer } = ranges
  return [
    ...settingsRoutes(
      new SettingsAdmin({ meta, state: () => observer.state, settings, limits: config.mqtt.limits, log }),
    ),
    quotaRoute(new QuotaAdmin({ nodes: cluster.nodes, quotas, settings, retain: services.parts.retain })),
  ]
}
