import { QuotaAdmin } from '../../admin/tenants/quota-admin.ts'
import { SettingsAdmin } from '../../admin/tenants/settings-admin.ts'
import type { ApiRoute } from '../../api/index.ts'
import { quotaRoute, settingsRoutes } from '../../api/v1/tenants.ts'
import { MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { NodeParts } from './parts.ts'

/** Wires the admin services for tenant settings and quotas, and returns their API routes. */
export function tenantRoutes({ config, cluster, ranges, services, plugins, clock, log }: NodeParts): ApiRoute[] {
  const { settings, quotas } = plugins
  const { metaRanges: meta, meta: observer } = ranges
  const gates = new MetaSettings({ meta, local: observer }, clock)
  return [
    ...settingsRoutes(
      new SettingsAdmin({ meta, state: () => observer.state, gates, settings, limits: config.mqtt.limits, log }),
    ),
    quotaRoute(new QuotaAdmin({ nodes: cluster.nodes, quotas, settings, retain: services.parts.retain })),
  ]
}
