import { DEFAULT_TENANT, type TenantId } from '../base/ids.ts'
import type { Logger } from '../base/logging.ts'
import type { SettingsPlugin } from '../plugin/contract.ts'
import type { Failure, PluginGuard } from '../plugin/guard.ts'
import { defaultSettings, parseSettings, sameSettings, type TenantSettings } from './settings.ts'

/** Overrides by tenant, as the configuration gives them; `default` holds for every tenant that sets nothing else. */
export type ConfiguredSettings = { readonly [tenant: string]: Partial<TenantSettings> }

export interface SettingsSourceOptions {
  configured: ConfiguredSettings
  plugin: SettingsPlugin | null
  /** Counts the plugin's answers, and tells of those that fail. */
  guard?: Pick<PluginGuard, 'note'>
  logger: Logger
  /** Tenants without settings of their own that are remembered; the oldest one is forgotten first. */
  tenantsMax?: number
}

/**
 * Who says a value, each with precedence over those before: the one place that decides. What is said of one tenant comes
 * before what is said of all, so that a default that is raised for everybody lifts no limit of a single tenant.
 */
export const SETTING_SOURCES = ['default', 'configured-for-all', 'set-for-all', 'configured', 'set', 'plugin'] as const
export type SettingSource = (typeof SETTING_SOURCES)[number]

/** What each source says; absent where it says nothing. */
export type SettingLayers = { readonly [Source in SettingSource]?: Partial<TenantSettings> }

/** Told of a tenant whose settings were replaced. */
export type SettingsListener = (tenant: TenantId, settings: TenantSettings) => void

const TENANTS_MAX = 100_000

/**
 * The settings of every tenant, put together in the order of {@link SETTING_SOURCES}.
 *
 * {@link of} is one lookup in a map. It gives the same object until a value changes, so that whoever computed
 * something from it needs only to compare the object.
 */
export class SettingsSource {
  readonly #options: SettingsSourceOptions
  readonly #tenantsMax: number
  readonly #byTenant = new Map<TenantId, TenantSettings>()
  readonly #listeners = new Set<SettingsListener>()
  #configured: ConfiguredSettings
  /** What operators have set, by tenant, and for all of them. */
  readonly #set = new Map<TenantId, Partial<TenantSettings>>()
  #setForAll: Partial<TenantSettings> = {}
  /** Shared by all tenants that nobody gave anything. */
  #base: TenantSettings
  #pluginFailures = 0
  /** Of a failure: whoever hears of it may ask for settings, and must not hear of it again and again. */
  #telling = false
  #cursor: MapIterator<TenantId> | null = null

  constructor(options: SettingsSourceOptions) {
    this.#options = options
    this.#tenantsMax = options.tenantsMax ?? TENANTS_MAX
    this.#configured = options.configured
    this.#base = this.#common()
  }

  /** Answers of the plugin that were thrown or held an invalid value. */
  get pluginFailures(): number {
    return this.#pluginFailures
  }

  of(tenant: TenantId): TenantSettings {
    return this.#byTenant.get(tenant) ?? this.#remember(tenant)
  }

  /** Calls back when the settings of a tenant that was asked for change. The returned function ends it. */
  onChange(listener: SettingsListener): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** Replaces what the configuration gives. */
  configure(configured: ConfiguredSettings): void {
    this.#configured = configured
    this.#renewBase()
  }

  /** Replaces what operators have set. @param tenant null: for all tenants @param settings null: nothing any more */
  set(tenant: TenantId | null, settings: Partial<TenantSettings> | null): void {
    if (tenant === null) {
      this.#setForAll = settings ?? {}
      return this.#renewBase()
    }
    if (settings === null) this.#set.delete(tenant)
    else this.#set.set(tenant, settings)
    if (this.#byTenant.has(tenant)) this.#refreshOne(tenant)
  }

  /** Who says what of a tenant. @param tenant null: of all */
  layers(tenant: TenantId | null): SettingLayers {
    const common: SettingLayers = {
      default: defaultSettings(),
      'configured-for-all': given(this.#configured.default),
      'set-for-all': this.#setForAll,
    }
    if (tenant === null) return common
    const provided = this.#provided(tenant)
    const plugin = provided === null || provided === 'failed' ? {} : provided
    return { ...common, configured: this.#configuredOf(tenant), set: this.#set.get(tenant) ?? {}, plugin }
  }

  /** Asks the plugin again for every remembered tenant; only an object with a changed value is replaced. */
  refresh(): void {
    for (const tenant of this.#byTenant.keys()) this.#refreshOne(tenant)
  }

  /** The same for the next `count` tenants, in turn: called often with few, it never holds up the event loop. */
  refreshNext(count: number): void {
    if (this.#options.plugin === null) return
    for (let i = 0; i < count; i++) {
      this.#cursor ??= this.#byTenant.keys()
      const next = this.#cursor.next()
      if (next.done) {
        this.#cursor = null
        return
      }
      this.#refreshOne(next.value)
    }
  }

  /** Tenants that the configuration or operators say something of. */
  named(): Set<string> {
    const configured = Object.keys(this.#configured).filter((tenant) => tenant !== DEFAULT_TENANT)
    return new Set([...configured, ...this.#set.keys()])
  }

  /** Tenants that are remembered. */
  get size(): number {
    return this.#byTenant.size
  }

  #renewBase(): void {
    const before = this.#base
    const base = this.#common()
    if (!sameSettings(base, before)) this.#base = base
    for (const [tenant, settings] of this.#byTenant) {
      // Most have nothing of their own: to compare each of a hundred thousand would hold up the event loop.
      if (settings !== before || this.#hasOwn(tenant)) this.#refreshOne(tenant)
      else if (this.#base !== before) this.#replace(tenant, this.#base)
    }
  }

  /** Whether anybody may say something of this one tenant. */
  #hasOwn(tenant: TenantId): boolean {
    return this.#options.plugin !== null || this.#set.has(tenant) || Object.hasOwn(this.#configured, tenant)
  }

  #common(): TenantSettings {
    return joined(this.layers(null))
  }

  /** `tenants.default` is of all tenants, not of the one that is called so. */
  #configuredOf(tenant: TenantId): Partial<TenantSettings> {
    const own = tenant !== DEFAULT_TENANT && Object.hasOwn(this.#configured, tenant) ? this.#configured[tenant] : {}
    return given(own)
  }

  #refreshOne(tenant: TenantId): void {
    const before = this.#byTenant.get(tenant)!
    const overrides = this.#provided(tenant)
    if (overrides === 'failed') return
    const now = this.#merge(tenant, overrides)
    if (now !== before && !sameSettings(now, before)) this.#replace(tenant, now)
  }

  #replace(tenant: TenantId, settings: TenantSettings): void {
    this.#byTenant.set(tenant, settings)
    for (const listener of this.#listeners) listener(tenant, settings)
  }

  #remember(tenant: TenantId): TenantSettings {
    if (this.#byTenant.size >= this.#tenantsMax) {
      const oldest = this.#byTenant.keys().next()
      if (!oldest.done) this.#byTenant.delete(oldest.value)
    }
    const overrides = this.#provided(tenant)
    const settings = this.#merge(tenant, overrides === 'failed' ? null : overrides)
    this.#byTenant.set(tenant, settings)
    return settings
  }

  #merge(tenant: TenantId, provided: Partial<TenantSettings> | null): TenantSettings {
    const configured = this.#configuredOf(tenant)
    const set = this.#set.get(tenant)
    if (provided === null && set === undefined && Object.keys(configured).length === 0) return this.#base
    return joined({ default: this.#base, configured, set: set ?? {}, plugin: provided ?? {} })
  }

  /** What the plugin overrides, without what is invalid. After a throw, a tenant keeps what it has. */
  #provided(tenant: TenantId): Partial<TenantSettings> | null | 'failed' {
    const { plugin, guard } = this.#options
    if (plugin === null) return null
    try {
      const overrides = plugin.provide(tenant) ?? null
      const parsed = overrides === null ? null : parseSettings(overrides)
      if (parsed?.errors.length) this.#complain(tenant, 'shape', parsed.errors.join('; '))
      else guard?.note('provide', { tenant, clientId: '' }, null)
      return parsed?.settings ?? null
    } catch (error) {
      this.#complain(tenant, 'throw', error instanceof Error ? error.message : String(error))
      return 'failed'
    }
  }

  /** One line for every power of two: a broken plugin is broken at every refresh. */
  #complain(tenant: TenantId, reason: Failure, problem: string): void {
    if (this.#telling) return
    this.#telling = true
    this.#options.guard?.note('provide', { tenant, clientId: '' }, { reason, message: problem })
    this.#telling = false
    this.#pluginFailures++
    if ((this.#pluginFailures & (this.#pluginFailures - 1)) !== 0) return
    const count = this.#pluginFailures
    this.#options.logger.warn({ tenant, problem, count }, 'The settings plugin gave no valid answer; it was ignored')
  }
}

/** The last one that says a value has the word. */
function joined(layers: SettingLayers): TenantSettings {
  return Object.assign({}, ...SETTING_SOURCES.map((source) => layers[source]))
}

/** Absent keys keep what they had: `{ a: undefined }` must not override. */
function given(overrides: Partial<TenantSettings> | undefined): Partial<TenantSettings> {
  if (overrides === undefined) return {}
  return Object.fromEntries(Object.entries(overrides).filter(([, value]) => value !== undefined))
}
