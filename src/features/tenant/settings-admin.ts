import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { compareAndSet, RETRY } from '../../base/scheduling/compare-and-set.ts'
import { checkVersion } from '../../base/version-check.ts'
import { DEFAULT_TENANT, type TenantId } from '../../domain/ids.ts'
import type { MetaRanges } from '../../kv/controller/bootstrap.ts'
import { ANY_KEY, type CountLimit, type MetaSettings, setWithinLimits } from '../../kv/controller/meta-settings.ts'
import type { MetaState, Setting } from '../../kv/meta/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import type { StoredValue } from '../../rpc/generated/node.ts'
import { ordinaryPrefixes } from '../../runtime/migrations/gate-checks.ts'
import { decodeSettings, encodeSettings, recordOf, TENANT_SECTION } from '../../runtime/settings/tenant-records.ts'
import {
  GROUP_FALLBACKS,
  gateOfSetting,
  parseSettings,
  SETTING_GROUPS,
  SETTING_SOURCES,
  SETTINGS,
  type SettingLayers,
  type SettingSource,
  type SettingsSource,
  sameSetting,
} from '../../tenant/index.ts'
import { presencePatternWarnings } from '../../tenant/presence-clients.ts'
import { ineffectiveSettings, type NodeLimits } from '../../tenant/settings-warnings.ts'
import type { LIST } from './schemas.ts'

export interface SettingsAdminOptions {
  meta: MetaRanges
  /** Returns this node's copy of the cluster metadata, which may lag behind the leader's. */
  state(): MetaState
  gates: Pick<MetaSettings, 'requireFormed' | 'requireGate' | 'until'>
  settings: Pick<SettingsSource, 'layers' | 'resolve'>
  /** This node's own limits, which cap the tenant settings. Other nodes may be configured differently. */
  limits: NodeLimits
  /** Describes what the cluster has stored for an entry of `tenants` in the nodes' files, by setting. */
  stored?(entry: string): ReadonlyMap<string, StoredValue>
  /** This node's workers, each of which has its own copy of the cluster metadata. */
  workers?: { catchUp(revision: number): Promise<void> } | null
  log: Logger
}

type SettingName = keyof typeof SETTINGS
type SettingGroup = keyof typeof SETTING_GROUPS

/** A setting's definition, with its effective value and the source of that value. */
export type SettingInfo = (typeof SETTINGS)[SettingName] & {
  name: SettingName
  value: TenantSettings[SettingName]
  source: SettingSource
  /** The node whose configuration file supplied the value for the whole cluster. */
  origin?: string
  /** The group under which the setting is listed. */
  group: SettingGroup
}

export interface SettingList extends Omit<Static<typeof LIST>, 'settings'> {
  settings: SettingInfo[]
}

export interface SettingsChange {
  /** New values by setting name. Null unsets a setting, so that the inherited value applies. */
  settings: Readonly<Record<string, unknown>>
  /** If not null, the change applies only if the stored settings still have this version. */
  version: number | null
  /** The name of the API caller that requested the change, for the log. */
  by: string
}

/**
 * Maximum size of the stored settings of all tenants together. They are stored in the cluster metadata and may use half
 * of its capacity. The rest is needed for other data, such as the rules for balancing ranges.
 */
const LIMITS = { countMax: 200_000, bytesMax: 128 * 2 ** 20 }
/** Maximum compare-and-set attempts when a tenant's settings are changed concurrently. */
const TRIES_MAX = 5

/** Lists and changes tenant settings for the whole cluster. */
export class SettingsAdmin {
  readonly #options: SettingsAdminOptions

  constructor(options: SettingsAdminOptions) {
    this.#options = options
  }

  /** Lists a tenant's effective settings, or the defaults if `tenant` is null. */
  list(tenant: TenantId | null): SettingList {
    return listOf(tenant, this.#options.settings.layers(tenant), versionOf(this.#localRecord(tenant)), this.#options)
  }

  /**
   * Changes several settings of a tenant atomically, or the defaults if `tenant` is null. Returns the settings that are
   * then in effect.
   */
  async change(tenant: TenantId | null, { settings, version, by }: SettingsChange): Promise<SettingList> {
    const { set, unset } = parseChanges(settings)
    await this.#options.gates.requireFormed('Cannot change settings yet')
    // Unsetting needs no gate, so that a value which an earlier release stored too soon can be removed.
    for (const name of Object.keys(set) as SettingName[]) {
      const gate = gateOfSetting(name, set[name])
      if (gate !== null) await this.#options.gates.requireGate(gate, `Cannot set "${name}" yet`)
    }
    let record = this.#localRecord(tenant)
    // The change is conditional on a version of the settings, and this node's copy has a different one. That copy may
    // be stale, so read the settings from the leader of the metadata range before reporting a conflict.
    if (version !== null && version !== versionOf(record)) record = await this.#read(tenant)
    const contended = () =>
      new BrokerError('CONFLICT', `Cannot change settings of ${called(tenant)}: too many concurrent changes; try again`)
    return compareAndSet(TRIES_MAX, contended, async () => {
      checkVersion(`the list of settings of ${called(tenant)}`, version, versionOf(record))
      const after = { ...decodeSettings(record).settings, ...set }
      for (const name of unset) delete after[name]
      const written = await this.#write(tenant, record, encodeSettings(after))
      if ('conflict' in written) {
        record = written.conflict
        return RETRY
      }
      this.#options.log.info({ tenant, settings, by }, 'Changed tenant settings')
      const own = tenant === null ? { 'set-for-all': after } : { set: after }
      const layers = { ...this.#options.settings.layers(tenant), ...own }
      const list = listOf(tenant, layers, written.version, this.#options)
      for (const warning of list.warnings) this.#options.log.warn({ tenant }, `Tenant settings: ${warning}`)
      return list
    })
  }

  async #write(
    tenant: TenantId | null,
    record: Setting | null,
    value: Uint8Array | null,
  ): Promise<{ version: number } | { conflict: Setting | null }> {
    if (record === null && value === null) {
      // There seems to be nothing to delete, but this node's copy of the tenant's settings may be stale. Confirm with
      // the leader of the metadata range that none are stored.
      const current = await this.#read(tenant)
      return current === null ? { version: 0 } : { conflict: current }
    }
    const change = { ...recordOf(tenant), value, expected: versionOf(record) }
    const response = await setWithinLimits(this.#options.meta, [change], limitsOf(tenant))
    if (response.type === 'done') {
      // The caller's next request to this node must find the new values in force.
      await this.#options.gates.until(() => this.#options.state().revision >= response.revision)
      await this.#options.workers?.catchUp(response.revision)
      return { version: value === null ? 0 : response.revision }
    }
    if (response.reason === 'conflict') return { conflict: response.current ?? null }
    const code = response.reason === 'full' ? 'QUOTA_EXCEEDED' : 'UNAVAILABLE'
    throw new BrokerError(code, `Cannot change settings of ${called(tenant)}: ${response.detail}`)
  }

  #localRecord(tenant: TenantId | null): Setting | null {
    const { section, name } = recordOf(tenant)
    return this.#options.state().setting(section, name)
  }

  async #read(tenant: TenantId | null): Promise<Setting | null> {
    const response = await this.#options.meta.query(ANY_KEY, { type: 'setting', ...recordOf(tenant) })
    return response.type === 'setting' ? response.setting : null
  }
}

function parseChanges(given: SettingsChange['settings']): { set: Partial<TenantSettings>; unset: SettingName[] } {
  const unset = Object.keys(given).filter((name) => given[name] === null)
  // A null value unsets a setting and needs no parsing. But an unknown setting name must still be an error, so such
  // names are passed to the parser with a dummy value.
  const valued = Object.fromEntries(Object.entries(given).filter(([, value]) => value !== null))
  const unknown = unset.filter((name) => !Object.hasOwn(SETTINGS, name)).map((name) => [name, ''])
  const { settings, errors } = parseSettings({ ...valued, ...Object.fromEntries(unknown) })
  if (errors.length > 0) throw new BrokerError('INVALID_ARGUMENT', `Cannot change settings: ${errors.join('; ')}`)
  return { set: settings, unset: unset as SettingName[] }
}

function listOf(
  tenant: TenantId | null,
  layers: SettingLayers,
  version: number,
  { limits, state, settings: merger, stored }: SettingsAdminOptions,
): SettingList {
  const sources = SETTING_SOURCES.toReversed()
  const names = Object.keys(SETTINGS) as SettingName[]
  const groups = Object.keys(SETTING_GROUPS) as SettingGroup[]
  const sourceOf = (name: SettingName) => sources.find((each) => layers[each]?.[name] !== undefined)!
  const fallbacks: Partial<Record<SettingName, SettingName>> = GROUP_FALLBACKS
  const values = merger.resolve(tenant, layers)
  const files: Partial<Record<SettingSource, ReadonlyMap<string, StoredValue> | undefined>> = {
    'configured-for-all': stored?.(DEFAULT_TENANT),
    configured: tenant === null || tenant === DEFAULT_TENANT ? undefined : stored?.(tenant),
  }
  const settings = names.map((name): SettingInfo => {
    const decisive = [name, fallbacks[name] ?? name].find((each) => sourceOf(each) !== 'default') ?? name
    const own = sourceOf(decisive)
    // Any other value comes from the configuration of another node.
    const source = sameSetting(values[name], layers[own]![decisive])
      ? own
      : files[own]?.get(name)?.source === 'default'
        ? 'default'
        : tenant === null
          ? 'configured-for-all'
          : 'configured'
    const group = groups.find((each) => name in SETTING_GROUPS[each])!
    const origin = (files[source]?.get(name) ?? files[source]?.get(decisive))?.origin
    return { name, value: values[name], source, ...(origin && { origin }), group, ...SETTINGS[name] }
  })
  const warnings = [...ineffectiveSettings(values, limits)].map(([name, reason]) => `${name}: has no effect ${reason}`)
  warnings.push(...presencePatternWarnings(values.presenceClientIds).map((text) => `presenceClientIds: ${text}`))
  for (const name of ordinaryPrefixes(state())) {
    const isSet = settings.some((each) => each.name === name && each.value && each.source !== 'default')
    if (isSet) warnings.push(`${name}: has no effect until the upgrade has finished`)
  }
  const set = { ...(tenant === null ? layers['set-for-all'] : layers.set) }
  for (const [name, { waitsFor, message }] of Object.values(files).flatMap((each) => [...(each ?? [])]))
    if (waitsFor.length > 0 && !(name in set)) warnings.push(`${name}: ${message}`)
  return { tenant, version, settings, warnings }
}

function limitsOf(tenant: TenantId | null): CountLimit[] {
  if (tenant === null) return []
  const { countMax, bytesMax } = LIMITS
  const text = `Cannot store more settings for tenant "${tenant}": the limit is reached (${countMax} tenants or ${bytesMax} bytes)`
  const refusal = `${text}; move common values to the defaults for all tenants, or use a settings plugin`
  return [{ section: TENANT_SECTION, prefix: '', countMax, bytesMax, refusal }]
}

function versionOf(record: Setting | null): number {
  return record?.version ?? 0
}

function called(tenant: TenantId | null): string {
  return tenant === null ? 'all tenants' : `tenant "${tenant}"`
}
