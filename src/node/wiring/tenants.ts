import { QuotaAdmin } from '../../admin/tenants/quota-admin.ts'
import { SettingsAdmin } from '../../admin/tenants/settings-admin.ts'
import type { ApiRoute } from '../../api/index.ts'
import { quotaRoute, settingsRoutes } from '../../api/v1/tenants.ts'
import type { Logger } from '../../base/logging.ts'
import type { Retain } from '../../retain/index.ts'
import type { Quotas, SettingsSource } from '../../tenant/index.ts'
import type { NodeLimits } from '../../tenant/settings-warnings.ts'
import type { ClusterNode } from '../cluster-node.ts'
import type { RangeNode } from '../range-node.ts'
import { nodeClientOf } from './node-client.ts'

export { followRecords } from '../../admin/tenants/records.ts'

export interface TenantParts {
  ranges: RangeNode
  settings: SettingsSource
  quotas: Quotas
  retain: Retain
  cluster: Pick<ClusterNode, 'control' | 'services'>
  limits: NodeLimits
  log: Logger
}

/** Wires the admin services for tenant settings and quotas, and returns their API routes. */
export function tenantRoutes({ ranges, settings, quotas, retain, cluster, limits, log }: TenantParts): ApiRoute[] {
  const { metaRanges: meta, meta: observer } = ranges
  return [
    ...settingsRoutes(new SettingsAdmin({ meta, state: () => observer.state, settings, limits, log })),
    quotaRoute(new QuotaAdmin({ nodes: nodeClientOf(cluster), quotas, settings, retain })),
  ]
}
