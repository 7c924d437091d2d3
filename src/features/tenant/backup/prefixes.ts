/**
 * A backup that is older than a feature may have ordinary topics under that feature's prefix. This stage turns the prefix
 * off for their tenant, so that those topics keep working.
 */

import { isMapping } from '../../../base/options/mapping.ts'
import { jsonFields } from '../../../base/text/json.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { parseSharedFilter } from '../../../domain/topic.ts'
import { DEFAULT_PREFIXES, PREFIX_LEVELS } from '../../../tenant/index.ts'
import type { BackupRecord } from '../../backup/format/index.ts'
import { type BackupStage, metaSettingsOf, type RestoreStep } from '../../backup/stage.ts'
import { explicitValue, storeUnlessExplicit } from '../migrations/prefix-check.ts'

/** This stage runs after the tenants' settings, and before all records that have topics. */
export const PREFIX_STAGE: BackupStage = { name: 'prefixes', order: 30, restore: keepPrefixesOrdinary }

/**
 * Turns a feature off for each tenant that has an ordinary subscription or a retained message under its prefix among the
 * records.
 */
async function keepPrefixesOrdinary({ parts, records, options, report }: RestoreStep): Promise<void> {
  const meta = metaSettingsOf(parts)
  for (const setting of DEFAULT_PREFIXES) {
    const stage = parts.format.stages.find(({ prefix }) => prefix?.setting === setting)
    const prefix = `${PREFIX_LEVELS[setting]}/`
    const users = records.filter((record) => topicsOf(record).some((topic) => topic.startsWith(prefix)))
    if (users.length === 0) continue
    // An earlier batch may have restored the tenant's settings through another node.
    await meta.catchUp()
    for (const tenant of new Set(users.map((record) => parts.format.tenantOf(record) as TenantId))) {
      if (explicitValue(parts.settings, tenant, setting) !== undefined) continue
      const found = `Tenant ${tenant} has subscriptions or retained messages under ${prefix}`
      if (await stage?.prefix?.isUsed(tenant, parts.features)) {
        report.warn(`${found}. Its setting "${setting}" stays on, because it uses that feature`)
      } else if (options.dryRun) {
        report.warn(`${found}. A restore turns its setting "${setting}" off, unless the backup sets it`)
      } else if (await storeUnlessExplicit(meta, parts.settings, tenant, setting, false)) {
        report.warn(`${found}, so its setting "${setting}" was turned off`)
      }
    }
  }
}

/** Returns the topic of a retained message, or the ordinary filters that a record subscribes to. */
function topicsOf(record: BackupRecord): string[] {
  switch (record.type) {
    case 'retained':
      return [record.message.topic]
    case 'subscription':
    case 'group':
      return 'position' in record ? [] : [parseSharedFilter(record.filter)?.filter ?? record.filter]
    case 'connector':
      return connectorFilters(record.definition)
    default:
      return []
  }
}

/** A malformed definition has no filters here. The restore of the connector reports it. */
function connectorFilters(definition: string): string[] {
  const { out } = jsonFields(definition)
  if (!Array.isArray(out)) return []
  return out.flatMap((rule) => (isMapping(rule) && typeof rule.filter === 'string' ? [rule.filter] : []))
}
