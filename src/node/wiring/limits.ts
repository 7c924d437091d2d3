import { LimitsAdmin } from '../../admin/tenants/limits-admin.ts'
import type { ApiRoute } from '../../api/index.ts'
import { limitRoutes } from '../../api/v1/limits.ts'
import type { CountInfo } from '../../api/v1/tenants.ts'
import { CONNECTOR_KIND } from '../../connectors/manager/records.ts'
import { GROUP_KIND } from '../../groups/records.ts'
import type { MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { RecordTable } from '../../kv/records/index.ts'
import type { TenantId } from '../../model/ids.ts'
import { STREAMS_SECTION } from '../../stream/index.ts'
import { COUNTED, type CountedName } from '../../tenant/count-quotas.ts'
import type { NodeParts } from './parts.ts'

export function wireLimits(meta: MetaSettings, { parts }: NodeParts['services']): ApiRoute[] {
  return limitRoutes(
    new LimitsAdmin(meta, {
      streamsMax: STREAMS_SECTION,
      declaredGroupsMax: GROUP_KIND.section,
      connectorsMax: CONNECTOR_KIND.section,
      ruleTenantsMax: parts.ruleLists.section,
      ruleBytesMax: parts.ruleLists.section,
    }),
  )
}

/** Returns a tenant's use of its quotas on definitions, from this node's copy of the cluster metadata. */
export function countsOf({ config, ranges, services, plugins }: NodeParts, tenant: TenantId): CountInfo[] {
  const { meta, records } = ranges
  const streams = services.parts.streams.catalog.list(tenant)
  const connectors = [...(meta.state.settings.get(CONNECTOR_KIND.section)?.keys() ?? [])]
  const rows = (table: RecordTable): number | null => (records.loaded ? records.count(table, tenant) : null)
  const used: Record<CountedName, number | null> = {
    streams: streams.length,
    partitionsPerStream: streams.reduce((most, { partitions }) => Math.max(most, partitions), 0),
    declaredGroups: services.parts.groups.list(tenant).length,
    connectors: connectors.filter((key) => key.startsWith(`${tenant}/`)).length,
    ...services.parts.ruleLists.sizeOf(tenant),
    users: rows('users'),
    roles: rows('roles'),
    tokens: rows('tokens'),
    bans: rows('bans'),
  }
  const settings = plugins.settings.of(tenant)
  const limits = { ...settings, usersMax: Math.min(settings.usersMax, config.api.usersPerTenantMax) }
  return COUNTED.map((name) => ({ name, kind: 'total', used: used[name], limit: limits[`${name}Max`] }))
}
