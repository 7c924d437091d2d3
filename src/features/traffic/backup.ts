import { invalidRecord } from '../backup/stage.ts'
import { restoreSetting, type SettingBackup } from '../backup/stages/settings.ts'
import { decodeRule, TRAFFIC_SECTION } from './records.ts'

const RULES: SettingBackup = {
  section: TRAFFIC_SECTION,
  restore(step, record) {
    if (decodeRule({ ...record, version: 0 }) === null) throw invalidRecord(step, record, 'it is not a valid rule')
    return restoreSetting(step, record)
  },
}

export const TRAFFIC_BACKUP = { settings: [RULES] }
