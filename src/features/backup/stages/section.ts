/** Backs up data that is stored in a section of the meta range. */

import { asBuffer } from '../../../base/bytes/binary.ts'
import { BrokerError, errorMessage } from '../../../base/errors.ts'
import type { Gate } from '../../../cluster/feature-gates.ts'
import type { ExportPosition } from '../../../inbox/index.ts'
import type { CountLimit } from '../../../kv/controller/meta-settings.ts'
import type { MetaState, Setting } from '../../../kv/meta/index.ts'
import type * as proto from '../../../rpc/generated/backup.ts'
import { type BackupRecord, backupMessage, named, ownTenant, type RecordType, type Typed } from '../format/index.ts'
import { isName, valueProblem } from '../format/validation.ts'
import { isWritten, outcomeOf } from '../restore/report.ts'
import { type BackupStage, type ExportStep, metaSettingsOf, positionAt, type RestoreStep } from '../stage.ts'

export type SectionRecord<Name extends string = string> = Typed<Name, proto.Definition>

/** Declares a section whose settings belong to tenants, and are named `TENANT/NAME`. */
export interface SectionBackup extends Pick<RecordType, 'field' | 'label'> {
  section: string
  /** The name of the record type. Warnings and errors use it as a noun. */
  type: string
  /** The byte that stands for the stage in a cursor. */
  code: number
  /** A new section is exported and restored only while this feature gate is open. */
  gate?: Gate
  /** The limits that the section's other writes obey. A restore fails at the first record that would exceed one. */
  limits?(state: MetaState): readonly CountLimit[]
  /** Throws if the record must not be stored. Only the message of a BrokerError is shown, as others may quote the value. */
  check(record: SectionRecord): void
  /** Removes the cluster-specific fields from a stored value. A restore compares values in this form. */
  toBackup?(value: Uint8Array): Uint8Array
  /** The inverse of `toBackup`. It gets the value that is being replaced, if any. */
  toStored?(record: SectionRecord, replaced: Uint8Array | null): Uint8Array
}

/** Each record takes a query and a Raft commit, one after the other. */
const BATCH_MAX = 50

/** Returns the backup stage of a section. It supports backups of one tenant, dry runs, conflicts and `replace`. */
export function sectionStage(declared: SectionBackup): BackupStage {
  const { section, field, label, code, gate, toBackup = (value) => value } = declared
  const type: RecordType<SectionRecord> = {
    name: declared.type,
    field,
    schema: backupMessage('Definition'),
    label,
    describe: ({ type, name, tenant }) => named(type, name, tenant),
    problemOf: ({ name, value }) => valueProblem(value) ?? (isName(name) ? null : 'an invalid name'),
    tenantOf: ownTenant,
    precheck: 'always',
    batchMax: BATCH_MAX,
  }
  const restoreOne = async ({ parts, options, report }: RestoreStep, record: BackupRecord & SectionRecord) => {
    try {
      declared.check(record)
    } catch (error) {
      const reason = error instanceof BrokerError ? errorMessage(error) : 'its value is malformed'
      throw new BrokerError('INVALID_ARGUMENT', `Cannot restore ${type.describe(record)}: ${reason}`)
    }
    const meta = metaSettingsOf(parts)
    const name = `${record.tenant}/${record.name}`
    const stored = await meta.read(section, name)
    const outcome = outcomeOf(stored && { value: toBackup(stored.value) }, record.value, options)
    if (isWritten(outcome, options)) {
      const value = declared.toStored?.(record, stored?.value ?? null) ?? record.value
      const limits = declared.limits?.(meta.state)
      if (!(await meta.write(type.name, [{ section, name, value, expected: stored?.version ?? 0 }], limits))) {
        const reason = 'while another request is changing it: retry'
        throw new BrokerError('UNAVAILABLE', `Cannot restore ${type.describe(record)} ${reason}`)
      }
    }
    report.add(record, outcome)
  }
  // The name of the type is known only at run time, so its records are not members of BackupRecord.
  const isOwn = (record: BackupRecord): record is BackupRecord & SectionRecord => record.type === type.name
  return {
    name: section,
    order: 45,
    types: [type as unknown as RecordType],
    export: {
      code,
      gate,
      read: (step) =>
        readInOrder(step, settingsIn(step, section), ({ name: key, value }) => {
          const [tenant, name] = key.split(/\/(.*)/s)
          step.add({ type: type.name, tenant, name, value: toBackup(value) } as BackupRecord)
        }),
    },
    requiredGates: (records) => (gate !== undefined && records.some(isOwn) ? [gate] : []),
    async restore(step) {
      for (const record of step.records.filter(isOwn)) await restoreOne(step, record)
    },
  }
}

/**
 * Returns the settings of a section in order, from the step's position on. A backup of one tenant gets only those named
 * `TENANT/NAME`, whatever its position says.
 */
export function settingsIn({ parts, scope, position }: ExportStep, section: string): Iterable<Setting> {
  const [current = '', name = ''] = textOf(position).split(/\0(.*)/s)
  if (section < current) return []
  const prefix = scope.tenant === null ? '' : `${scope.tenant}/`
  return parts.meta.state.settingsFrom(section, prefix, section === current ? name : '')
}

/**
 * Calls `visit` for each setting from the step's position on, until the page is full. Returns the position at which the
 * next page must continue, or null if no settings remain.
 * @param settings sorted by section and name
 */
export function readInOrder(
  { position, isFull }: ExportStep,
  settings: Iterable<Setting>,
  visit: (setting: Setting) => void,
): ExportPosition | null {
  const from = textOf(position)
  for (const setting of settings) {
    const key = `${setting.section}\0${setting.name}`
    if (key < from) continue
    if (isFull()) return positionAt(key)
    visit(setting)
  }
  return null
}

export function textOf(position: ExportPosition | null): string {
  return position === null ? '' : asBuffer(position.from).toString()
}
