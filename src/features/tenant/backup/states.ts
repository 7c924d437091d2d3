import { validateTenant } from '../../../auth/identity.ts'
import { BrokerError } from '../../../base/errors.ts'
import { named, type SettingRecord } from '../../backup/format/index.ts'
import { metaSettingsOf, type RestoreStep } from '../../backup/stage.ts'
import type { SettingBackup } from '../../backup/stages/settings.ts'
import { decodeState, encodeState, REASON_CHARS_MAX, STATE_SECTION } from '../state-records.ts'

const WAS_DELETING = 'It was being deleted when the backup was made'

export const STATES: SettingBackup = {
  section: STATE_SECTION,
  describe: (name) => named('the suspension of tenant', name),
  tenantOf: (name) => name,
  restore: restoreState,
}

/** Suspends a tenant, unless it already has a state. A restore never starts a deletion. */
async function restoreState({ parts, options, report }: RestoreStep, record: SettingRecord): Promise<void> {
  const { name } = record
  validateTenant(name)
  const meta = metaSettingsOf(parts)
  if ((await meta.read(STATE_SECTION, name)) !== null) return report.add(record, 'present')
  const { state, reason, by, sinceMs } = decodeState(record.value)
  if (state === 'deleting') report.warn(`Tenant "${name}" is restored as suspended. ${WAS_DELETING}: delete it again`)
  const value = encodeState({
    state: 'suspended',
    reason: state === 'deleting' ? WAS_DELETING : bounded(reason),
    by: bounded(by),
    sinceMs,
  })
  if (
    !options.dryRun &&
    !(await meta.write('the state of tenant', [{ section: STATE_SECTION, name, value, expected: 0 }]))
  )
    throw new BrokerError(
      'UNAVAILABLE',
      `Cannot restore the suspension of "${name}" while another request is changing it: retry`,
    )
  report.add(record, 'restored')
}

function bounded(text: string): string {
  return [...text].slice(0, REASON_CHARS_MAX).join('')
}
