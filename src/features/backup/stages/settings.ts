/** Backs up the sections of the meta range that the released format stores under one record type, `setting`. */

import { BrokerError } from '../../../base/errors.ts'
import { ANY_KEY } from '../../../kv/controller/meta-settings.ts'
import type { Setting } from '../../../kv/meta/index.ts'
import { type BackupRecord, backupMessage, named, type RecordType, type SettingRecord } from '../format/index.ts'
import { isName, valueProblem } from '../format/validation.ts'
import { isWritten, outcomeOf } from '../restore/report.ts'
import { type BackupStage, type ExportStep, metaSettingsOf, ofType, type RestoreStep } from '../stage.ts'
import { readInOrder, settingsIn } from './section.ts'

/** Declares one of those sections. An older release refuses any other, so new data uses `sectionStage` instead. */
export interface SettingBackup {
  section: SettingRecord['section']
  /** Names a record in a warning or error. Default: `SECTION rule "NAME"`. */
  describe?(name: string): string
  /** Returns the tenant of a record, or null if it is cluster-wide. By default, all are. */
  tenantOf?(name: string): string | null
  /** Whether a record must be in the same restore batch as the one before it. */
  staysWith?(name: string, previous: BackupRecord): boolean
  /** Returns the settings to export, sorted by name. Default: all of them, or in a tenant's backup the one with its name. */
  select?(step: ExportStep): Iterable<Setting>
  /** Returns the records of other sections that directly follow a setting in the backup. */
  exportWith?(step: ExportStep, setting: Setting): Setting[]
  /** Restores one record, concurrently with others. Omitted if a later stage restores the section. */
  restore?(step: RestoreStep, record: SettingRecord, inBatch: FindSetting): Promise<void> | void
}

export type FindSetting = (section: SettingRecord['section'], name: string) => SettingRecord | null

type Sections = ReadonlyMap<string, SettingBackup>

/** Maximum number of settings that a restore reads or writes concurrently. */
const SETTINGS_IN_FLIGHT_MAX = 100

/** Returns the one stage of all these sections. It exports them in the order of their names. */
export function settingsStage(declared: readonly SettingBackup[]): BackupStage {
  const sorted = declared.toSorted((a, b) => (a.section < b.section ? -1 : 1))
  const sections: Sections = new Map(sorted.map((each) => [each.section, each]))
  const type: RecordType<SettingRecord> = {
    name: 'setting',
    field: 1,
    schema: backupMessage('Setting'),
    label: 'settings and traffic rules',
    describe: ({ section, name }) => sections.get(section)?.describe?.(name) ?? named(`${section} rule`, name),
    problemOf({ section, name, value }) {
      if (!sections.has(section)) return valueProblem(value) ?? 'an unknown section'
      return valueProblem(value) ?? (isName(name) ? null : 'an invalid name')
    },
    tenantOf: ({ section, name }) => sections.get(section)?.tenantOf?.(name) ?? null,
    staysWith: ({ section, name }, previous) => sections.get(section)?.staysWith?.(name, previous) ?? false,
    precheck: 'always',
  }
  return {
    name: 'settings',
    order: 10,
    types: [type],
    export: {
      code: 0,
      read: (step) =>
        readInOrder(step, settingsOfScope(step, sorted), (setting) => {
          const following = sections.get(setting.section)?.exportWith?.(step, setting) ?? []
          for (const { section, name, value } of [setting, ...following])
            step.add({ type: 'setting', section: section as SettingRecord['section'], name, value })
        }),
    },
    restore: (step) => restoreSettings(step, sections),
  }
}

/**
 * Stores a record's setting, unless the cluster has it or has a different one that must stay, and reports the outcome.
 * @param toStored returns the value to compare and store. Default: the record's.
 */
export async function restoreSetting(
  { parts, options, report }: RestoreStep,
  record: SettingRecord,
  toStored?: (stored: Setting | null) => Uint8Array,
): Promise<void> {
  const { section, name } = record
  const stored = await metaSettingsOf(parts).read(section, name)
  const value = toStored?.(stored) ?? record.value
  const outcome = outcomeOf(stored, value, options)
  if (isWritten(outcome, options)) {
    const changes = [{ section, name, value, expected: stored?.version ?? 0 }]
    const response = await parts.metaRanges.mutate(ANY_KEY, { type: 'set', changes })
    if (response.type !== 'done') {
      const code = response.reason === 'conflict' ? 'UNAVAILABLE' : 'CONFLICT'
      throw new BrokerError(code, `Cannot restore ${parts.format.describe(record)}: ${response.detail}`)
    }
  }
  report.add(record, outcome)
}

function* settingsOfScope(step: ExportStep, sorted: readonly SettingBackup[]): Generator<Setting> {
  const { tenant } = step.scope
  for (const { section, select, tenantOf } of sorted) {
    if (select) yield* select(step)
    else if (tenant === null) yield* settingsIn(step, section)
    else if (tenantOf?.(tenant) === tenant) {
      const own = step.parts.meta.state.setting(section, tenant)
      if (own !== null) yield own
    }
  }
}

async function restoreSettings(step: RestoreStep, sections: Sections): Promise<void> {
  const all = ofType(step.records, 'setting')
  const byKey = new Map(all.map((record) => [`${record.section}\0${record.name}`, record]))
  const inBatch: FindSetting = (section, name) => byKey.get(`${section}\0${name}`) ?? null
  const own = all.filter(({ section }) => sections.get(section)?.restore)
  // A synchronous throw would leave the rejections of earlier records unhandled, so this function is `async`.
  const restoreOne = async (record: SettingRecord) => sections.get(record.section)?.restore?.(step, record, inBatch)
  for (let at = 0; at < own.length; at += SETTINGS_IN_FLIGHT_MAX) {
    await Promise.all(own.slice(at, at + SETTINGS_IN_FLIGHT_MAX).map(restoreOne))
  }
}
