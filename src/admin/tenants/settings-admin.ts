import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetaRanges } from '../../kv/controller/bootstrap.ts'
import type { MetaState, Setting } from '../../kv/meta/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import {
  parseSettings,
  SETTING_SOURCES,
  SETTINGS,
  type SettingLayers,
  type SettingSource,
  type SettingsSource,
} from '../../tenant/index.ts'
import { ineffectiveSettings, type NodeLimits } from '../../tenant/settings-warnings.ts'
import { decodeSettings, encodeSettings, recordOf, TENANT_SECTION } from './records.ts'

export interface SettingsDeskOptions {
  meta: MetaRanges
  /** As this node knows it. */
  state(): MetaState
  settings: Pick<SettingsSource, 'layers'>
  /** The limits of this node. Other nodes may be configured differently. */
  limits: NodeLimits
  log: Logger
}

type SettingName = keyof typeof SETTINGS

/** One setting in force, with all that is to be known of it. */
export type SettingInfo = (typeof SETTINGS)[SettingName] & {
  name: SettingName
  value: string | number | boolean
  source: SettingSource
}

export interface SettingList {
  /** Null: what holds for all tenants, unless one has its own. */
  tenant: TenantId | null
  /** Of what operators have set here; 0 = nothing. For {@link SettingsChange.version}. */
  version: number
  settings: SettingInfo[]
  /** Settings that have no effect, with the reason. Absent in responses of older nodes. */
  warnings?: string[]
}

export interface SettingsChange {
  /** By name; null takes one back to what it would be without. */
  settings: Readonly<Record<string, unknown>>
  /** Change nothing unless this is still the version; null: whatever it is. */
  version: number | null
  /** Who asks, for the log. */
  by: string
}

/** All records lie in one range. */
const ANY_KEY = new Uint8Array(1)
/** Of all tenants together: half of what the `meta` range takes, so that rules of balancers always find room. */
const BYTES_MAX = 8 * 2 ** 20
const TENANTS_MAX = 50_000
/** Others may change the same record meanwhile. */
const TRIES_MAX = 5

/** What operators see and set of tenants' settings, in the whole cluster. */
export class SettingsDesk {
  readonly #options: SettingsDeskOptions

  constructor(options: SettingsDeskOptions) {
    this.#options = options
  }

  /** @param tenant null: what holds for all */
  list(tenant: TenantId | null): SettingList {
    const { settings, limits } = this.#options
    return listOf(tenant, settings.layers(tenant), versionOf(this.#known(tenant)), limits)
  }

  /** All of the changes or none; answers with what is in force then. */
  async change(tenant: TenantId | null, { settings, version, by }: SettingsChange): Promise<SettingList> {
    const { set, unset } = checked(settings)
    let record = this.#known(tenant)
    // Another node may have known a newer one.
    if (version !== null && version !== versionOf(record)) record = await this.#read(tenant)
    for (let tries = 0; tries < TRIES_MAX; tries++) {
      if (version !== null && version !== versionOf(record)) throw changedMeanwhile(tenant, version, versionOf(record))
      const after = { ...decodeSettings(record).settings, ...set }
      for (const name of unset) delete after[name]
      const written = await this.#write(tenant, record, encodeSettings(after))
      if ('conflict' in written) record = written.conflict
      else {
        this.#options.log.info({ tenant, settings, by }, 'Settings of a tenant were changed')
        const own = tenant === null ? { 'set-for-all': after } : { set: after }
        const layers = { ...this.#options.settings.layers(tenant), ...own }
        const list = listOf(tenant, layers, written.version, this.#options.limits)
        for (const warning of list.warnings) this.#options.log.warn({ tenant }, `Tenant settings: ${warning}`)
        return list
      }
    }
    throw new BrokerError(
      'CONFLICT',
      `Cannot change settings of ${called(tenant)}: others do so all the time; try again`,
    )
  }

  async #write(
    tenant: TenantId | null,
    record: Setting | null,
    value: Uint8Array | null,
  ): Promise<{ version: number } | { conflict: Setting | null }> {
    if (record === null && value === null) {
      // This node may not have heard of it yet.
      const current = await this.#read(tenant)
      return current === null ? { version: 0 } : { conflict: current }
    }
    if (value !== null) this.#checkRoom(tenant, record, value)
    const change = { ...recordOf(tenant), value, expected: versionOf(record) }
    const answer = await this.#options.meta.mutate(ANY_KEY, { type: 'set', changes: [change] })
    if (answer.type === 'done') return { version: value === null ? 0 : answer.revision }
    if (answer.reason === 'conflict') return { conflict: answer.current ?? null }
    const code = answer.reason === 'full' ? 'QUOTA_EXCEEDED' : 'UNAVAILABLE'
    throw new BrokerError(code, `Cannot change settings of ${called(tenant)}: ${answer.detail}`)
  }

  #checkRoom(tenant: TenantId | null, record: Setting | null, value: Uint8Array): void {
    if (tenant === null || value.length <= (record?.value.length ?? 0)) return
    const records = this.#options.state().settings.get(TENANT_SECTION)
    let bytes = value.length - (record?.value.length ?? 0)
    for (const other of records?.values() ?? []) bytes += other.value.length
    const isOver = bytes > BYTES_MAX || (record === null && (records?.size ?? 0) >= TENANTS_MAX)
    if (!isOver) return
    const text = `Cannot set more for tenant "${tenant}": ${records!.size} tenants have settings of their own already`
    throw new BrokerError('QUOTA_EXCEEDED', `${text}; set what most have in common for all, or use a settings plugin`)
  }

  #known(tenant: TenantId | null): Setting | null {
    const { section, name } = recordOf(tenant)
    return this.#options.state().setting(section, name)
  }

  async #read(tenant: TenantId | null): Promise<Setting | null> {
    const answer = await this.#options.meta.query(ANY_KEY, { type: 'setting', ...recordOf(tenant) })
    return answer.type === 'setting' ? answer.setting : null
  }
}

function checked(given: SettingsChange['settings']): { set: Partial<TenantSettings>; unset: SettingName[] } {
  const unset = Object.keys(given).filter((name) => given[name] === null)
  // A name that is taken back must exist as well.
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
  limits: NodeLimits,
): Required<SettingList> {
  const sources = SETTING_SOURCES.toReversed()
  const names = Object.keys(SETTINGS) as SettingName[]
  const settings = names.map((name): SettingInfo => {
    const source = sources.find((each) => layers[each]?.[name] !== undefined)!
    return { name, value: layers[source]![name]!, source, ...SETTINGS[name] }
  })
  const values = Object.fromEntries(settings.map(({ name, value }) => [name, value])) as TenantSettings
  const warnings = [...ineffectiveSettings(values, limits)].map(([name, reason]) => `${name}: has no effect ${reason}`)
  return { tenant, version, settings, warnings }
}

function versionOf(record: Setting | null): number {
  return record?.version ?? 0
}

function changedMeanwhile(tenant: TenantId | null, version: number, now: number): BrokerError {
  const text = `Cannot change settings of ${called(tenant)}: they have version ${now}, not ${version}; look at them again`
  return new BrokerError('CONFLICT', text)
}

function called(tenant: TenantId | null): string {
  return tenant === null ? 'all tenants' : `tenant "${tenant}"`
}
