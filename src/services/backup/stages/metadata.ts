/** Backs up and restores settings, traffic rules, users, roles, API tokens and bans. */

import { isDeepStrictEqual } from 'node:util'
import { checkBanRecord } from '../../../auth/bans/records.ts'
import { decodeRevocation, encodeRevocation, isRevocation } from '../../../auth/bans/revocation-records.ts'
import { FIRST_USER_MARKER, isUnchangedFirstUser } from '../../../auth/builtin/first-user.ts'
import {
  decodeRole,
  decodeToken,
  decodeUser,
  encodeRole,
  encodeToken,
  encodeUser,
} from '../../../auth/builtin/records.ts'
import { BrokerError, errorMessage } from '../../../base/errors.ts'
import type { Gate } from '../../../cluster/feature-gates.ts'
import type { ExportPosition } from '../../../inbox/index.ts'
import {
  CLUSTER_LIMIT_NAMES,
  CLUSTER_LIMITS,
  clusterLimitOf,
  decodeLimit,
  LIMITS_SECTION,
} from '../../../kv/catalog/cluster-limits.ts'
import { ANY_KEY } from '../../../kv/controller/meta-settings.ts'
import type { MetaState, Setting } from '../../../kv/meta/index.ts'
import { RECORD_LIMITS, type RecordTable, type RecordWrite, recordBytes } from '../../../kv/records/index.ts'
import { NO_BYTES } from '../../../model/message.ts'
import { DEFAULT_PREFIXES, gateOfSetting } from '../../../tenant/index.ts'
import {
  ALL_TENANTS,
  DISPUTED_SECTION,
  disputedBeside,
  disputedNameOf,
  restoreDisputed,
  unpairedDisputed,
} from '../../tenants/backup-disputed.ts'
import { restoreState } from '../../tenants/backup-states.ts'
import { decodeSettings, encodeSettings, TENANT_SECTION } from '../../tenants/records.ts'
import { STATE_SECTION } from '../../tenants/state-records.ts'
import { decodeRule } from '../../traffic/records.ts'
import { isNetworkLimited, toBackupRow, toStoredRow } from '../../users/backup-networks.ts'
import { passwordFields, restoredMark } from '../../users/backup-passwords.ts'
import {
  backupMessage,
  named,
  type RecordType,
  type RowRecord,
  SETTING_SECTIONS,
  type SettingRecord,
} from '../format/index.ts'
import { isName, valueProblem } from '../format/validation.ts'
import { storableRow } from '../restore/older-releases.ts'
import { isWritten, outcomeOf, type RestoreReport } from '../restore/report.ts'
import { type BackupStage, type ExportStep, metaSettingsOf, ofType, positionAt, type RestoreStep } from '../stage.ts'
import { readInOrder, settingsIn, textOf } from './section.ts'

/** Maximum number of settings that a restore reads or writes concurrently. */
const SETTINGS_IN_FLIGHT_MAX = 100

/**
 * The validators for the users, roles, tokens and bans in a backup, by table name. Each throws if a row is invalid, and
 * otherwise returns the row's value encoded as the API would store it.
 */
const ROW_CHECKS = new Map<string, (row: RowRecord) => { value: Uint8Array }>([
  ['users', (row) => encodeUser(decodeUser(row))],
  ['roles', (row) => encodeRole(decodeRole(row))],
  ['tokens', (row) => encodeToken(decodeToken(row))],
  ['bans', (row) => (isRevocation(row) ? encodeRevocation(decodeRevocation(row)) : checkBanRecord(row))],
])

/** How long after its creation the first user counts as new. Later, devices probably depend on its password. */
const FIRST_USER_NEW_MS = 24 * 3_600_000

/** Maximum number of users, roles, tokens or bans that a backup fetches in one storage read. */
const ROWS_MAX = 2_000

const SETTING: RecordType<SettingRecord> = {
  name: 'setting',
  field: 1,
  schema: backupMessage('Setting'),
  label: 'settings and rules',
  describe,
  problemOf({ section, name, value }) {
    if (!SETTING_SECTIONS.includes(section)) return valueProblem(value) ?? 'an unknown section'
    return valueProblem(value) ?? (isName(name) ? null : 'an invalid name')
  },
  tenantOf: ({ section, name }) =>
    section === 'tenants' || section === STATE_SECTION || (section === DISPUTED_SECTION && name !== ALL_TENANTS)
      ? name
      : null,
  staysWith: ({ section, name }, previous) =>
    section === DISPUTED_SECTION && previous.type === 'setting' && disputedNameOf(previous) === name,
  precheck: 'always',
}

const ROW: RecordType<RowRecord> = {
  name: 'row',
  field: 2,
  schema: backupMessage('Row'),
  decode(fields) {
    const { table, tenant, name, value, hasPasswordOfFile } = fields as RowRecord
    const row: RowRecord = { type: 'row', table, tenant, name, value: value.length === 0 ? NO_BYTES : value }
    return typeof hasPasswordOfFile === 'boolean' ? { ...row, hasPasswordOfFile } : row
  },
  label: 'users, roles, tokens and bans',
  describe,
  problemOf: ({ table, name, value }) =>
    valueProblem(value) ?? (isName(table) && isName(name) ? null : 'an invalid table or name'),
  tenantOf: ({ tenant }) => tenant || null,
  precheck: 'always',
}

export const SETTINGS_STAGE: BackupStage = {
  name: 'settings',
  order: 10,
  types: [SETTING],
  export: { code: 0, read: exportSettings },
  // Skipping a suspension would grant access.
  requiredGates: (records) =>
    ofType(records, 'setting').some(({ section }) => section === STATE_SECTION) ? ['tenant-lifecycle'] : [],
  restore: restoreSettings,
}

/** Each table is exported as a stage of its own. The first stage restores the rows of all tables. */
export const ROW_STAGES: readonly BackupStage[] = [
  { ...tableStage('roles', 1), types: [ROW], requiredGates: gatesOfRows, restore: restoreRows },
  tableStage('users', 2),
  tableStage('tokens', 3),
  tableStage('bans', 4),
]

/** Other limits are skipped while their gate is closed. Skipping `networks` or a revocation would grant access, so it refuses the batch. */
function gatesOfRows(records: RestoreStep['records']): Gate[] {
  const rows = ofType(records, 'row')
  const gates: Gate[] = rows.some(isNetworkLimited) ? ['queue-limits', 'user-networks'] : []
  return rows.some(isRevocation) ? [...gates, 'revocations'] : gates
}

function tableStage(table: RecordTable, code: number): BackupStage {
  return { name: table, order: 20, export: { code, read: (step) => exportRows(step, table) } }
}

function describe(record: SettingRecord | RowRecord): string {
  if (record.type === 'row') return named(record.table.replace(/s$/, ''), record.name, record.tenant)
  if (record.section === DISPUTED_SECTION) return named('the settings in force for tenant', record.name)
  if (record.section === STATE_SECTION) return named('the suspension of tenant', record.name)
  if (record.section === LIMITS_SECTION) return named("the cluster's limit", record.name)
  if (record.section === 'tenants-common') return 'the settings for all tenants'
  return named(record.section === 'tenants' ? 'the settings of tenant' : `${record.section} rule`, record.name)
}

function exportSettings(step: ExportStep): ExportPosition | null {
  const { state } = step.parts.meta
  const { tenant } = step.scope
  // A tenant's two records stay together, because a restore needs both to recognize its own earlier result.
  return readInOrder(step, settingsOfScope(step), (setting) => {
    for (const { section, name, value } of [setting, ...disputedBeside(state, tenant, setting)])
      step.add({ type: 'setting', section: section as SettingRecord['section'], name, value })
  })
}

function* settingsOfScope(step: ExportStep): Generator<Setting> {
  const { state } = step.parts.meta
  const { tenant } = step.scope
  for (const section of SETTING_SECTIONS.toSorted()) {
    if (section === DISPUTED_SECTION) yield* unpairedDisputed(state, tenant)
    else if (tenant === null) yield* settingsIn(step, section)
    else if (section === TENANT_SECTION || section === STATE_SECTION) {
      const own = state.setting(section, tenant)
      if (own !== null) yield own
    }
  }
}

async function exportRows(
  { parts, scope, position, add }: ExportStep,
  table: RecordTable,
): Promise<ExportPosition | null> {
  const [tenant = '', name = ''] = textOf(position).split(/\0(.*)/s)
  const after = position === null ? null : { tenant: scope.tenant ?? tenant, name }
  const { records, next } = parts.records.scan({ table, tenant: scope.tenant ?? undefined, after, limit: ROWS_MAX })
  const fields = table === 'users' ? await passwordFields(parts, records) : null
  for (const record of records) {
    const { tenant, name, value } = record
    add(toBackupRow({ type: 'row', table, tenant, name, value, ...fields?.get(record) }))
  }
  return positionAt(next && `${next.tenant}\0${next.name}`)
}

/** Reports what the configuration has created and is unchanged, and whether the users are as `flockmq init` leaves them. */
export async function reportFirstUser({ parts, report }: RestoreStep, nowMs: number): Promise<void> {
  const { records, firstUserKeys } = parts
  await records.sync()
  // Otherwise the user would be created after the restore, even if the backup's cluster had deleted it.
  if (firstUserKeys.length > 0 && records.get(FIRST_USER_MARKER) === null) {
    throw new BrokerError('UNAVAILABLE', 'Cannot restore: the node has not created the configured first user yet')
  }
  const [user, other] = records.scan({ table: 'users', limit: 2 }).records
  const isAlone = user !== undefined && other === undefined && isUnchangedFirstUser(records, user)
  report.hasOnlyFirstUser = isAlone && nowMs - decodeUser(user).createdMs < FIRST_USER_NEW_MS
  for (const key of firstUserKeys) {
    const stored = records.get(key)
    if (stored === null || !isUnchangedFirstUser(records, stored)) continue
    report.configuredRows.push({ ...key, isOnlyUser: isAlone && key.table === 'users' })
  }
}

export async function restoreSettings(step: RestoreStep): Promise<void> {
  const { parts, records, options, report } = step
  const { meta, metaRanges } = parts
  const settings = ofType(records, 'setting').filter(({ section }) => section !== DISPUTED_SECTION)
  const disputed = ofType(records, 'setting').filter(({ section }) => section === DISPUTED_SECTION)
  const disputedByName = new Map<string | null, SettingRecord>(disputed.map((each) => [each.name, each]))
  const restoreOne = async (record: SettingRecord) => {
    const { section, name } = record
    if (section === STATE_SECTION) return restoreState(step, record)
    if (section === LIMITS_SECTION) return restoreLimit(step, record)
    if (section === 'balancer') {
      return report.leaveOut(record, 'balancer rules depend on the nodes; set them with `flockmq balancers`')
    }
    const storable = section === 'traffic' ? checkedRule(record) : storableSettings(record, meta.state, report)
    if (storable === null) return report.leaveOut(record, 'this cluster can store none of them')
    const stored = await metaSettingsOf(parts).read(section, name)
    const inForce = disputedByName.get(disputedNameOf(record)) ?? null
    const value = section === 'traffic' ? storable : withKeptSettings(storable, stored, inForce)
    const outcome = outcomeOf(stored, value, options)
    if (isWritten(outcome, options)) {
      const changes = [{ section, name, value, expected: stored?.version ?? 0 }]
      const response = await metaRanges.mutate(ANY_KEY, { type: 'set', changes })
      if (response.type !== 'done') {
        const code = response.reason === 'conflict' ? 'UNAVAILABLE' : 'CONFLICT'
        throw new BrokerError(code, `Cannot restore ${describe(record)}: ${response.detail}`)
      }
    }
    report.add(record, outcome)
  }
  for (let at = 0; at < settings.length; at += SETTINGS_IN_FLIGHT_MAX) {
    await Promise.all(settings.slice(at, at + SETTINGS_IN_FLIGHT_MAX).map(restoreOne))
  }
  for (const record of disputed) {
    const value = storableSettings(record, meta.state, report)
    const isSet = await restoreDisputed(step, record.name, decodeSettings(value && { value }).settings)
    report.add(record, isSet ? 'restored' : 'present')
  }
}

/** A restore never lowers a limit that the operator has set, because the cluster may have definitions of its own. */
async function restoreLimit({ parts, options, report }: RestoreStep, record: SettingRecord): Promise<void> {
  const meta = metaSettingsOf(parts)
  const name = CLUSTER_LIMIT_NAMES.find((each) => each === record.name)
  const limit = decodeLimit(record.value)
  if (limit === null) throw invalid(record, 'it is not a number')
  if (name === undefined || limit > CLUSTER_LIMITS[name].max)
    return report.leaveOut(record, 'this version does not support it')
  if (!meta.state.isOpen('tenant-lifecycle'))
    return report.leaveOut(record, `the feature gate "tenant-lifecycle" is not open`)
  const stored = await meta.read(LIMITS_SECTION, name)
  const outcome =
    stored !== null && clusterLimitOf(meta.state, name) >= limit ? 'present' : outcomeOf(stored, record.value, options)
  if (isWritten(outcome, options))
    await meta.write('limit', [{ section: LIMITS_SECTION, name, value: record.value, expected: null }])
  report.add(record, outcome)
}

async function restoreRows(step: RestoreStep): Promise<void> {
  const { options, report } = step
  const { records } = step.parts
  const rows = ofType(step.records, 'row').map(toStoredRow)
  if (rows.length === 0) return
  await records.sync()
  let writes: RecordWrite[] = []
  let bytes = 0
  const flush = async () => {
    if (writes.length > 0 && (await records.write(writes)).conflicts.length > 0) {
      throw new BrokerError(
        'UNAVAILABLE',
        'Cannot restore users, roles, tokens or bans while another request is changing them: retry',
      )
    }
    writes = []
    bytes = 0
  }
  for (const row of rows) {
    const value = storableRow(step, row, checkedValue(row))
    const key = { table: row.table as RecordTable, tenant: row.tenant, name: row.name }
    const stored = records.get(key)
    let outcome = outcomeOf(stored, value, options)
    if (outcome === 'skipped' && options.replaceFirstUser && isUnchangedFirstUser(records, stored!)) {
      outcome = 'replaced'
      report.counts.replaced.row++
      if (row.table === 'users')
        report.warn(
          `The backup's ${describe(row)} replaces the first user of this new cluster. It has its password from the backup, not the one from \`flockmq init\``,
        )
      else report.warn(`The backup's ${describe(row)} replaces the one that the configuration created`)
    } else report.add(row, outcome)
    if (!isWritten(outcome, options)) continue
    const mark = row.table === 'users' ? await restoredMark(step.parts, row, stored) : null
    const added: RecordWrite[] = [{ ...key, value, expected: stored?.version ?? 0 }, ...(mark === null ? [] : [mark])]
    const size = added.reduce((sum, each) => sum + recordBytes(each), 0)
    if (writes.length + added.length > RECORD_LIMITS.batchMax || bytes + size > RECORD_LIMITS.batchBytesMax)
      await flush()
    writes.push(...added)
    bytes += size
  }
  await flush()
}

function checkedRule(record: SettingRecord): Uint8Array {
  if (decodeRule({ ...record, version: 0 }) === null) throw invalid(record, 'it is not a valid rule')
  return record.value
}

/**
 * Returns a record of tenant settings without those that this cluster cannot store, or null if no other is left. A
 * cluster that went back to an older version may have backed up settings that only the newer one knows.
 */
function storableSettings(record: SettingRecord, state: MetaState, report: RestoreReport): Uint8Array | null {
  const { settings, errors, unknown } = decodeSettings(record)
  if (errors.length > 0) throw invalid(record, errors.join('; '))
  const omitted = new Map(unknown.map((name) => [name, 'this version does not know it']))
  for (const name of Object.keys(settings) as (keyof typeof settings)[]) {
    const gate = gateOfSetting(name, settings[name])
    if (gate === null || state.isOpen(gate)) continue
    omitted.set(name, `the feature gate "${gate}" is closed; set it after \`flockmq gates release\``)
    delete settings[name]
  }
  for (const [name, reason] of omitted) report.warn(`Skipped ${JSON.stringify(name)} in ${describe(record)}: ${reason}`)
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

function checkedValue(row: RowRecord): Uint8Array {
  const check = ROW_CHECKS.get(row.table)
  if (check === undefined) throw invalid(row, 'this version has no such table')
  if (row.value.length > RECORD_LIMITS.valueBytesMax || Buffer.byteLength(row.name) > RECORD_LIMITS.nameBytesMax) {
    throw invalid(row, 'its name or value is too long')
  }
  try {
    return check(row).value
  } catch (error) {
    // Omit the message of a JSON syntax error. It quotes the record being restored, which may contain a password hash.
    throw invalid(row, error instanceof BrokerError ? errorMessage(error) : 'its value is malformed')
  }
}

function invalid(record: SettingRecord | RowRecord, reason: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Cannot restore ${describe(record)}: ${reason}`)
}
