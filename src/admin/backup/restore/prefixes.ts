/** Keeps `$delayed/` and `$stream/` ordinary for a tenant whose backup uses them so, as one from before those features may. */
import type { Clock } from '../../../base/clock.ts'
import type { TenantId } from '../../../base/ids.ts'
import { isMapping } from '../../../base/mapping.ts'
import { parseSharedFilter } from '../../../base/topic.ts'
import type { Delayed } from '../../../delayed/index.ts'
import { type MetaAccess, MetaSettings } from '../../../kv/controller/meta-settings.ts'
import type { StreamCatalog } from '../../../stream/index.ts'
import {
  DEFAULT_PREFIXES,
  type DefaultPrefix,
  gateOfSetting,
  PREFIX_LEVELS,
  type SettingsSource,
} from '../../../tenant/index.ts'
import { explicitValue, keepOrdinary } from '../../tenants/prefix-check.ts'
import type { BackupRecord } from '../format/index.ts'
import { tenantOf } from '../format/validation.ts'
import type { RestoreOptions, RestoreReport } from './report.ts'

export interface PrefixRestoreParts {
  meta: MetaAccess['local']
  metaRanges: MetaAccess['meta']
  settings: Pick<SettingsSource, 'layers'>
  delayed: Pick<Delayed, 'usage'>
  streams: { catalog: Pick<StreamCatalog, 'list'> }
  clock: Clock
}

/**
 * Turns a feature off for each tenant that has an ordinary subscription or a retained message under its prefix among the
 * records. Call it before they are restored. While the gate is closed, the check at its opening does this instead.
 */
export async function keepPrefixesOrdinary(
  parts: PrefixRestoreParts,
  records: readonly BackupRecord[],
  { dryRun }: RestoreOptions,
  report: RestoreReport,
): Promise<void> {
  const meta = new MetaSettings({ meta: parts.metaRanges, local: parts.meta }, parts.clock)
  for (const setting of DEFAULT_PREFIXES) {
    const prefix = `${PREFIX_LEVELS[setting]}/`
    const users = records.filter((record) => topicsOf(record).some((topic) => topic.startsWith(prefix)))
    if (users.length === 0 || !meta.state.isOpen(gateOfSetting(setting)!)) continue
    // An earlier batch may have restored the tenant's settings through another node.
    await meta.catchUp()
    for (const tenant of new Set(users.map((record) => tenantOf(record) as TenantId))) {
      if (explicitValue(parts.settings, tenant, setting) !== undefined) continue
      const found = `Tenant ${tenant} has subscriptions or retained messages under ${prefix}`
      if (await usesFeature(parts, tenant, setting)) {
        report.warn(`${found}. Its setting "${setting}" stays on, because it uses that feature`)
      } else if (dryRun) {
        report.warn(`${found}. A restore turns its setting "${setting}" off, unless the backup sets it`)
      } else if (await keepOrdinary(meta, parts.settings, tenant, setting)) {
        report.warn(`${found}, so its setting "${setting}" was turned off`)
      }
    }
  }
}

async function usesFeature(
  { delayed, streams }: PrefixRestoreParts,
  tenant: TenantId,
  setting: DefaultPrefix,
): Promise<boolean> {
  if (setting === 'streamReplay') return streams.catalog.list(tenant).length > 0
  return (await delayed.usage(tenant)).messages > 0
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
  try {
    const { out } = JSON.parse(definition) as { out: unknown[] }
    return out.flatMap((rule) => (isMapping(rule) && typeof rule.filter === 'string' ? [rule.filter] : []))
  } catch {
    return []
  }
}
