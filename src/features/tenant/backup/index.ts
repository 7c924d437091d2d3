/** Backs up and restores the settings of tenants, their suspensions, and the limits that all tenants share. */

import { isDeepStrictEqual } from 'node:util'
import type { Setting } from '../../../kv/meta/index.ts'
import {
  COMMON_SECTION,
  decodeSettings,
  encodeSettings,
  TENANT_SECTION,
} from '../../../runtime/settings/tenant-records.ts'
import { DEFAULT_PREFIXES, gateOfSetting } from '../../../tenant/index.ts'
import { named, type SettingRecord } from '../../backup/format/index.ts'
import { type BackupStage, invalidRecord, ofType, type RestoreStep } from '../../backup/stage.ts'
import { type FindSetting, restoreSetting, type SettingBackup } from '../../backup/stages/settings.ts'
import { DISPUTED, disputedBeside, disputedNameOf, restoreDisputed } from './disputed.ts'
import { LIMITS } from './limits.ts'
import { PREFIX_STAGE } from './prefixes.ts'
import { STATES } from './states.ts'

const OF_TENANT: SettingBackup = {
  section: TENANT_SECTION,
  describe: (name) => named('the settings of tenant', name),
  tenantOf: (name) => name,
  exportWith: disputedBeside,
  restore: restoreSettings,
}

const OF_ALL_TENANTS: SettingBackup = {
  section: COMMON_SECTION,
  describe: () => 'the settings for all tenants',
  exportWith: disputedBeside,
  restore: restoreSettings,
}

/** This stage follows the settings, because it sets only values that those leave open. */
const DISPUTED_STAGE: BackupStage = {
  name: 'disputed-settings',
  order: 11,
  async restore(step) {
    for (const record of ofType(step.records, 'setting').filter(({ section }) => section === DISPUTED.section)) {
      const value = storableSettings(step, record)
      const isSet = await restoreDisputed(step, record.name, decodeSettings(value && { value }).settings)
      step.report.add(record, isSet ? 'restored' : 'present')
    }
  },
}

export const TENANTS_BACKUP = {
  settings: [OF_TENANT, OF_ALL_TENANTS, DISPUTED, STATES, LIMITS],
  stages: [DISPUTED_STAGE, PREFIX_STAGE],
}

async function restoreSettings(step: RestoreStep, record: SettingRecord, inBatch: FindSetting): Promise<void> {
  const storable = storableSettings(step, record)
  if (storable === null) return step.report.leaveOut(record, 'this cluster can store none of them')
  const inForce = inBatch(DISPUTED.section, disputedNameOf(record)!)
  await restoreSetting(step, record, (stored) => withKeptSettings(storable, stored, inForce))
}

/**
 * Returns a record of tenant settings without those that this cluster cannot store, or null if no other is left. A
 * cluster that went back to an older version may have backed up settings that only the newer one knows.
 */
function storableSettings(step: RestoreStep, record: SettingRecord): Uint8Array | null {
  const { parts, report } = step
  const { settings, errors, unknown } = decodeSettings(record)
  if (errors.length > 0) throw invalidRecord(step, record, errors.join('; '))
  const omitted = new Map(unknown.map((name) => [name, 'this version does not know it']))
  for (const name of Object.keys(settings) as (keyof typeof settings)[]) {
    const gate = gateOfSetting(name, settings[name])
    if (gate === null || parts.meta.state.isOpen(gate)) continue
    omitted.set(name, `the feature gate "${gate}" is closed; set it after \`flockmq gates release\``)
    delete settings[name]
  }
  for (const [name, reason] of omitted)
    report.warn(`Skipped ${JSON.stringify(name)} in ${parts.format.describe(record)}: ${reason}`)
  return omitted.size === 0 ? record.value : encodeSettings(settings)
}

/**
 * Adds the stored settings that a restore stores itself, so that they are no conflict when it is repeated. They either
 * keep an earlier release's behaviour, or were in force while the files of the backup's nodes differed.
 */
function withKeptSettings(value: Uint8Array, stored: Setting | null, inForce: SettingRecord | null): Uint8Array {
  const { settings } = decodeSettings({ value })
  const disputed: Record<string, unknown> = decodeSettings(inForce).settings
  const kept = Object.entries(decodeSettings(stored).settings).filter(([name, own]) => {
    if (name in settings) return false
    if (isDeepStrictEqual(disputed[name], own)) return true
    if (stored?.section !== TENANT_SECTION) return false
    return name === 'sessionOwner'
      ? own === 'client-id'
      : own === false && DEFAULT_PREFIXES.some((each) => each === name)
  })
  return kept.length === 0 ? value : encodeSettings({ ...settings, ...Object.fromEntries(kept) })!
}
