/**
 * Backs up the tenant settings on which the nodes' files differ. The operator restores with one of those files, and its
 * value might delete what the value in force has kept. A restore then sets the value in force, as a command would.
 */
import { BrokerError } from '../../../base/errors.ts'
import { DEFAULT_TENANT, type TenantId } from '../../../domain/ids.ts'
import type { Fields } from '../../../kv/files/decide.ts'
import { fileRecord, sectionOf } from '../../../kv/files/records.ts'
import type { MetaState, Setting } from '../../../kv/meta/index.ts'
import type { TenantSettings } from '../../../plugin/index.ts'
import { filesOf, settingOf, TENANTS_KIND, toFields, valueIn } from '../../../runtime/settings/tenant-fields.ts'
import {
  COMMON_SECTION,
  decodeSettings,
  encodeSettings,
  type RecordName,
  recordOf,
  TENANT_SECTION,
} from '../../../runtime/settings/tenant-records.ts'
import { defaultSettings, deletesData, STORED_NAMES } from '../../../tenant/index.ts'
import { named } from '../../backup/format/index.ts'
import { type ExportStep, metaSettingsOf, type RestoreStep } from '../../backup/stage.ts'
import type { SettingBackup } from '../../backup/stages/settings.ts'

/** The section of these records in a backup. Their names are tenants, or {@link ALL_TENANTS}. */
const DISPUTED_SECTION = 'tenants-in-force'
const ALL_TENANTS = '*'

/** A tenant's two records stay together, because a restore needs both to recognize its own earlier result. */
export const DISPUTED: SettingBackup = {
  section: DISPUTED_SECTION,
  describe: (name) => named('the settings in force for tenant', name),
  tenantOf: (name) => (name === ALL_TENANTS ? null : name),
  staysWith: (name, previous) => previous.type === 'setting' && disputedNameOf(previous) === name,
  select: ({ parts, scope }) => unpairedDisputed(parts.meta.state, scope.tenant),
}

/** Returns the disputed settings that belong to a record of settings set by commands. */
export function disputedBeside({ parts, scope }: ExportStep, record: RecordName): Setting[] {
  const name = disputedNameOf(record)
  if (name === null) return []
  const entry = name === ALL_TENANTS ? DEFAULT_TENANT : name
  return disputedSettings(parts.meta.state, scope.tenant, [entry]).filter((each) => each.name === name)
}

/**
 * Returns the remaining disputed settings, sorted by name.
 * @param only the backup's tenant, or null for a full backup
 */
function unpairedDisputed(state: MetaState, only: TenantId | null): Setting[] {
  const entries = only === null ? [...(state.settings.get(sectionOf(TENANTS_KIND))?.keys() ?? [])] : [only]
  const unpaired = disputedSettings(state, only, entries).filter((each) => {
    const { section, name } = recordOf(each.name === ALL_TENANTS ? null : (each.name as TenantId))
    return state.setting(section, name) === null
  })
  return unpaired.sort((a, b) => (a.name < b.name ? -1 : 1))
}

function disputedSettings(state: MetaState, only: TenantId | null, entries: readonly string[]): Setting[] {
  const layersOf = (tenant: TenantId | null): Fields[] => {
    const { section, name } = recordOf(tenant)
    const stored = tenant === DEFAULT_TENANT ? null : fileRecord(state, TENANTS_KIND, tenant ?? DEFAULT_TENANT)
    return [toFields(decodeSettings(state.setting(section, name)).settings), stored?.value ?? {}]
  }
  return entries.flatMap((entry) => {
    const names = [...disputedIn(state, entry), ...(only === null ? [] : disputedIn(state, DEFAULT_TENANT))]
    if (names.length === 0) return []
    const tenant = only ?? (entry === DEFAULT_TENANT ? null : (entry as TenantId))
    const layers = [...layersOf(tenant), ...layersOf(null)]
    const defaults = defaultSettings()
    const value = encodeSettings(Object.fromEntries(names.map((name) => [name, valueIn(layers, name, defaults)])))!
    return { section: DISPUTED_SECTION, name: tenant ?? ALL_TENANTS, value, version: 0 }
  })
}

/** Returns the name of the record that belongs to one with the settings set by commands, or null for other records. */
export function disputedNameOf({ section, name }: RecordName): string | null {
  return section === COMMON_SECTION ? ALL_TENANTS : section === TENANT_SECTION ? name : null
}

/** Sets those of a backup's values that keep more than this cluster's, unless a command has set them. Returns whether any. */
export async function restoreDisputed(
  { parts, options, report }: RestoreStep,
  entry: string,
  values: Partial<TenantSettings>,
): Promise<boolean> {
  const [meta, tenant] = [metaSettingsOf(parts), entry === ALL_TENANTS ? null : (entry as TenantId)]
  await meta.catchUp()
  const { section, name } = recordOf(tenant)
  const record = meta.state.setting(section, name)
  const set = decodeSettings(record).settings
  const layers = { ...parts.settings.layers(tenant), [tenant === null ? 'set-for-all' : 'set']: set }
  const added: string[] = []
  // The limits of sessions come first, because those of groups may follow them.
  for (const each of STORED_NAMES) {
    if (values[each] === undefined || each in set) continue
    if (!deletesData(each, values[each], parts.settings.resolve(tenant, layers)[each])) continue
    Object.assign(set, { [each]: values[each] })
    added.push(each)
  }
  if (added.length === 0) return false
  const change = { section, name, value: encodeSettings(set), expected: record?.version ?? 0 }
  if (!options.dryRun && !(await meta.write('the settings of tenant', [change])))
    throw new BrokerError('UNAVAILABLE', 'Cannot restore tenant settings while another request is changing them: retry')
  report.warn(
    `The files of the backup's nodes differed, and this cluster's would keep less data, so the restore sets the values that were in force. To follow the files again, run \`flockmq settings unset ${tenant ?? '--all-tenants'} ${added.join(' ')}\``,
  )
  return true
}

function disputedIn(state: MetaState, entry: string): string[] {
  const record = fileRecord(state, TENANTS_KIND, entry)
  if (!record?.value) return []
  const files = [...filesOf(state, record).values()]
  return Object.keys(Object.assign({}, record.value, ...files))
    .filter((field) => files.some((file) => file[field] !== record.value![field]))
    .flatMap((field) => settingOf(field) ?? [])
}
