import { BANS_BACKUP } from '../../bans/backup.ts'
import { CONNECTORS_BACKUP } from '../../connectors/backup.ts'
import { RANGES_BACKUP } from '../../ranges/backup.ts'
import { TENANTS_BACKUP } from '../../tenant/backup/index.ts'
import { TRAFFIC_BACKUP } from '../../traffic/backup.ts'
import { USERS_BACKUP } from '../../users/backup/index.ts'
import { BackupFormat, type BackupStage } from '../stage.ts'
import { type SettingBackup, settingsStage } from './settings.ts'
import { type TableBackup, tableStages } from './tables.ts'

interface FeatureBackup {
  settings?: readonly SettingBackup[]
  tables?: readonly TableBackup[]
  stages?: readonly BackupStage[]
}

/** To back up a feature that has no descriptor, add its declaration here. */
const FEATURES: readonly FeatureBackup[] = [
  TENANTS_BACKUP,
  TRAFFIC_BACKUP,
  RANGES_BACKUP,
  USERS_BACKUP,
  BANS_BACKUP,
  CONNECTORS_BACKUP,
]

/** Returns the format that has the stages of these features, and the given stages of descriptors. */
export function formatWith(ofDescriptors: readonly BackupStage[]): BackupFormat {
  return new BackupFormat([
    settingsStage(FEATURES.flatMap(({ settings = [] }) => settings)),
    ...tableStages(FEATURES.flatMap(({ tables = [] }) => tables)),
    ...FEATURES.flatMap(({ stages = [] }) => stages),
    ...ofDescriptors,
  ])
}
