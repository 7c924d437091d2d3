import {
  CLUSTER_LIMIT_NAMES,
  CLUSTER_LIMITS,
  clusterLimitOf,
  decodeLimit,
  LIMITS_SECTION,
} from '../../../kv/catalog/cluster-limits.ts'
import { named, type SettingRecord } from '../../backup/format/index.ts'
import { isWritten, outcomeOf } from '../../backup/restore/report.ts'
import { invalidRecord, metaSettingsOf, type RestoreStep } from '../../backup/stage.ts'
import type { SettingBackup } from '../../backup/stages/settings.ts'

export const LIMITS: SettingBackup = {
  section: LIMITS_SECTION,
  describe: (name) => named("the cluster's limit", name),
  restore: restoreLimit,
}

/** A restore never lowers a limit that the operator has set, because the cluster may have definitions of its own. */
async function restoreLimit(step: RestoreStep, record: SettingRecord): Promise<void> {
  const { parts, options, report } = step
  const meta = metaSettingsOf(parts)
  const name = CLUSTER_LIMIT_NAMES.find((each) => each === record.name)
  const limit = decodeLimit(record.value)
  if (limit === null) throw invalidRecord(step, record, 'it is not a number')
  if (name === undefined || limit > CLUSTER_LIMITS[name].max)
    return report.leaveOut(record, 'this version does not support it')
  const stored = await meta.read(LIMITS_SECTION, name)
  const outcome =
    stored !== null && clusterLimitOf(meta.state, name) >= limit ? 'present' : outcomeOf(stored, record.value, options)
  if (isWritten(outcome, options))
    await meta.write('limit', [{ section: LIMITS_SECTION, name, value: record.value, expected: null }])
  report.add(record, outcome)
}
