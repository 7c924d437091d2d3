import { BALANCER_SECTION } from '../../kv/controller/rules.ts'
import type { SettingBackup } from '../backup/stages/settings.ts'

const BALANCER_RULES: SettingBackup = {
  section: BALANCER_SECTION,
  restore: ({ report }, record) =>
    report.leaveOut(record, 'balancer policies depend on the nodes; set them with `flockmq balancers`'),
}

export const RANGES_BACKUP = { settings: [BALANCER_RULES] }
