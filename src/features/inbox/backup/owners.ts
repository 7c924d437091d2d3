/** A session from before release 0.4.0 belongs to its client id. This stage keeps that for its tenant in another cluster. */
import type { TenantId } from '../../../domain/ids.ts'
import type { BackupHeader, BackupRecord } from '../../backup/format/index.ts'
import { type BackupStage, metaSettingsOf, ofType, type RestoreStep } from '../../backup/stage.ts'
import { explicitValue, storeUnlessExplicit } from '../../tenant/migrations/prefix-check.ts'
import { hasQueues } from './export.ts'

/** This stage runs after the tenants' settings, and before their sessions. */
export const SESSION_OWNERS_STAGE: BackupStage = { name: 'session-owners', order: 31, restore: keepClientIdOwnership }

const EARLY_SOURCE = /^flockmq (?:salvage )?0\.[0-3]\./

/** Marks a session as a later release would have, if the backup was written before 0.4.0. */
export function withEarlyOwnership(record: BackupRecord, { source }: BackupHeader): BackupRecord {
  return record.type === 'session' && EARLY_SOURCE.test(source) ? { ...record, predatesOwners: true } : record
}

async function keepClientIdOwnership({ parts, records, options, report }: RestoreStep): Promise<void> {
  const meta = metaSettingsOf(parts)
  const isDecided = (tenant: TenantId) =>
    parts.settings.of(tenant).sessionOwner === 'client-id' ||
    explicitValue(parts.settings, tenant, 'sessionOwner') !== undefined
  const early = ofType(records, 'session').filter(({ predatesOwners }) => predatesOwners)
  for (const tenant of new Set(early.map((session) => session.tenant))) {
    if (isDecided(tenant)) continue
    const isInUse = await hasQueues(parts, 'sessions', tenant)
    // An earlier batch may have stored the setting, and then its sessions, through another node.
    await meta.catchUp()
    if (isDecided(tenant)) continue
    const found = `Tenant ${tenant} is from before 0.4.0, when sessions belonged to client ids`
    if (isInUse) {
      report.warn(`${found}. Its setting "sessionOwner" stays user, because it already has sessions in this cluster`)
    } else if (options.dryRun) {
      report.warn(`${found}. A restore sets its "sessionOwner" to client-id, unless the backup sets it`)
    } else if (await storeUnlessExplicit(meta, parts.settings, tenant, 'sessionOwner', 'client-id')) {
      report.warn(`${found}, so its "sessionOwner" was set to client-id`)
    }
  }
}
