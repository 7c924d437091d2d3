import { isDeepStrictEqual } from 'node:util'
import { evictOldest } from '../base/collections/bounded-map.ts'
import { heapCapacity } from '../base/collections/capacity.ts'
import { firstKeys, SortedMap } from '../base/collections/sorted-map.ts'
import { errorMessage } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import { DEFAULT_TENANT, type TenantId } from '../domain/ids.ts'
import { GROUP_FALLBACKS, withGroupFallbacks } from './group-limits.ts'
import type { SettingsPlugin } from './plugins.ts'
import type { PrefixSetting } from './prefixes.ts'
import { RETAINING, retainMost } from './retaining-settings.ts'
import { isStoredSetting } from './setting-scopes.ts'
import { defaultSettings, parseSettings, sameSetting, sameSettings, type TenantSettings } from './settings.ts'
import { type StoredOverrides, withUnstored } from './stored-overrides.ts'

interface PluginFailure {
  reason: 'throw' | 'shape'
  message: string
}

/** Overrides from the configuration, by tenant. The entry `default` applies to all tenants. */
export type ConfiguredSettings = { readonly [tenant: string]: Partial<TenantSettings> }

/** The overrides in another node's configuration, as it reports them. They are not validated yet. */
export interface PeerSettings {
  tenants: Readonly<Record<string, Readonly<Record<string, unknown>>>>
  /** Set if `tenants` has only the entry `default`, because there are too many. */
  tenantsDigest?: string
}

export interface SettingsSourceOptions {
  configured: ConfiguredSettings
  plugin: SettingsPlugin | null
  /** Counts the calls to the settings plugin and reports its failures. */
  guard?: {
    record(call: string, caller: { tenant: TenantId; clientId: string }, failure: PluginFailure | null): void
  }
  logger: Logger
  /** Maximum number of tenants whose settings are cached. The oldest entry is evicted first. */
  tenantsMax?: number
}

/**
 * The sources of a setting, from lowest to highest precedence. A value set for one tenant overrides a value set for all
 * tenants, even if the latter is set later or is more generous.
 */
export const SETTING_SOURCES = ['default', 'configured-for-all', 'set-for-all', 'configured', 'set', 'plugin'] as const
export type SettingSource = (typeof SETTING_SOURCES)[number]

/**
 * The tenant setting overrides from each source, such as the configuration or the API. A source without any may be
 * absent.
 */
export type SettingLayers = { readonly [Source in SettingSource]?: Partial<TenantSettings> }

/** Called when the settings of a tenant change. */
export type SettingsListener = (tenant: TenantId, settings: TenantSettings, before: TenantSettings) => void

/** On a large host, this exceeds the number of tenants that can have stored settings. */
const TENANTS_MAX = 250_000
const INHERITED_BY_GROUPS = Object.values(GROUP_FALLBACKS)
const OVERRIDING = SETTING_SOURCES.filter((source) => source !== 'default')

/**
 * Resolves the settings of every tenant, by merging the sources in the order of {@link SETTING_SOURCES}.
 *
 * {@link of} is one map lookup. It returns the same object until a value changes, so callers can detect changes by
 * comparing identity.
 */
export class SettingsSource {
  /** Rises whenever any tenant's settings may have changed, so that a cache of derived values can detect that. */
  revision = 0
  readonly #options: SettingsSourceOptions
  readonly #tenantsMax: number
  readonly #byTenant = new Map<TenantId, TenantSettings>()
  /** The cached tenants for which the settings plugin has only failed so far. */
  readonly #incomplete = new Set<TenantId>()
  /** The cached tenants for which the plugin is polled. For the others, it is called at their next use. */
  readonly #polled = new Set<TenantId>()
  readonly hasPlugin: boolean
  readonly #listeners = new Set<SettingsListener>()
  #defaults = defaultSettings()
  #configured: SortedMap<string, Partial<TenantSettings>>
  #peers: readonly PeerSettings[] = []
  /** Once this has the entry `default`, it replaces the stored settings of `#configured`, and all of `#peers`. */
  readonly #stored = new SortedMap<string, StoredOverrides>()
  /** Overrides set at run time through the API or CLI, by tenant and for all tenants. */
  readonly #set = new SortedMap<TenantId, Partial<TenantSettings>>()
  #setForAll: Partial<TenantSettings> = {}
  /** The settings that count as false whatever their sources say, because their prefix is still an ordinary one. */
  #suspended: Partial<TenantSettings> = {}
  /** The settings object shared by all tenants without overrides. */
  #base: TenantSettings
  #pluginFailures = 0
  /**
   * True while a failure of the settings plugin is being reported as an event. A listener of that event may read the
   * settings and make the plugin fail again, so this flag prevents endless recursion.
   */
  #reporting = false
  #cursor: SetIterator<TenantId> | null = null

  constructor(options: SettingsSourceOptions) {
    this.#options = options
    this.hasPlugin = options.plugin !== null
    this.#tenantsMax = options.tenantsMax ?? heapCapacity(TENANTS_MAX)
    this.#configured = sorted(options.configured)
    this.#base = this.#common()
  }

  /** The number of plugin calls that threw or returned an invalid value. */
  get pluginFailures(): number {
    return this.#pluginFailures
  }

  of(tenant: TenantId): TenantSettings {
    if (this.hasPlugin && !this.#polled.has(tenant)) {
      this.#polled.add(tenant)
      if (this.#byTenant.has(tenant)) this.#refreshOne(tenant)
    }
    return this.#byTenant.get(tenant) ?? this.#load(tenant)
  }

  /** Whether the result of {@link of} lacks the plugin's values, because the plugin failed. */
  isIncomplete(tenant: TenantId): boolean {
    return this.#incomplete.size > 0 && this.#incomplete.has(tenant)
  }

  /** Calls `listener` when the settings of a cached tenant change. Returns a function that unsubscribes. */
  onChange(listener: SettingsListener): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** Replaces the tenant setting overrides that come from the configuration. */
  configure(configured: ConfiguredSettings): void {
    this.#configured = sorted(configured)
    this.#rebuildBase()
  }

  /** Replaces the configurations of the other nodes, which count as {@link retainMost} describes. */
  configurePeers(peers: readonly PeerSettings[]): void {
    if (sameSetting(peers, this.#peers)) return
    this.#peers = peers
    if (!this.#stored.has(DEFAULT_TENANT)) this.#rebuildBase()
  }

  /** Replaces what the cluster has stored for an entry of `tenants`. */
  setStored(entry: string, overrides: StoredOverrides | null): void {
    if (isDeepStrictEqual(this.#stored.get(entry) ?? null, overrides)) return
    if (overrides === null) this.#stored.delete(entry)
    else this.#stored.set(entry, overrides)
    if (entry === DEFAULT_TENANT) this.#rebuildBase()
    else if (this.#byTenant.has(entry as TenantId)) this.#refreshOne(entry as TenantId)
  }

  /**
   * Replaces the overrides set through the API or CLI.
   * @param tenant null for all tenants
   * @param settings null to remove the overrides
   */
  set(tenant: TenantId | null, settings: Partial<TenantSettings> | null): void {
    if (tenant === null) {
      this.#setForAll = settings ?? {}
      return this.#rebuildBase()
    }
    if (settings === null) this.#set.delete(tenant)
    else this.#set.set(tenant, settings)
    if (this.#byTenant.has(tenant)) this.#refreshOne(tenant)
  }

  /** Replaces a built-in default. Every other source overrides it. */
  setDefault<Name extends keyof TenantSettings>(name: Name, value: TenantSettings[Name]): void {
    if (this.#defaults[name] === value) return
    this.#defaults = { ...this.#defaults, [name]: value }
    this.#rebuildBase()
  }

  /** Makes exactly these settings false for all tenants, whatever their sources say. */
  suspend(names: readonly PrefixSetting[]): void {
    if (names.join() === Object.keys(this.#suspended).join()) return
    this.#suspended = Object.fromEntries(names.map((name) => [name, false]))
    this.#rebuildBase()
  }

  /**
   * Returns a tenant's overrides by source.
   * @param tenant null for the sources that apply to all tenants
   */
  layers(tenant: TenantId | null): SettingLayers {
    const common: SettingLayers = {
      default: this.#defaults,
      'configured-for-all': this.#entry(DEFAULT_TENANT),
      'set-for-all': this.#setForAll,
    }
    if (tenant === null) return common
    const provided = this.#provided(tenant)
    const plugin = provided === null || provided === 'failed' ? {} : provided
    return { ...common, configured: this.#configuredOf(tenant), set: this.#set.get(tenant) ?? {}, plugin }
  }

  /** Merges a tenant's layers. */
  resolve(tenant: TenantId | null, layers: SettingLayers): TenantSettings {
    if (!this.#stored.has(DEFAULT_TENANT)) return this.#resolveWithPeers(tenant, layers)
    const common = this.#inForce(DEFAULT_TENANT)
    const own = tenant === null || tenant === DEFAULT_TENANT ? undefined : this.#inForce(tenant)
    const settings = mergeLayers(layers)
    const files: SettingLayers = { 'configured-for-all': common.forGroups, configured: own?.forGroups ?? {} }
    const inherited = Object.assign({}, ...OVERRIDING.map((source) => files[source] ?? layers[source]))
    for (const [name, fallback] of Object.entries(GROUP_FALLBACKS) as [keyof TenantSettings, string][]) {
      if (OVERRIDING.every((source) => layers[source]?.[name] === undefined))
        Object.assign(settings, { [name]: inherited[fallback] ?? this.#defaults[name] })
    }
    return settings
  }

  /** Each peer's file takes the place of this node's in turn, so commands override both alike. */
  #resolveWithPeers(tenant: TenantId | null, layers: SettingLayers): TenantSettings {
    const settings = mergeLayers(layers)
    for (const { tenants, tenantsDigest } of this.#peers) {
      const theirs: { [Source in SettingSource]?: Partial<TenantSettings> } = { ...layers }
      theirs['configured-for-all'] = retainingOf(tenants.default, layers['configured-for-all'])
      if (tenant !== null && tenant !== DEFAULT_TENANT && tenantsDigest === undefined)
        theirs.configured = retainingOf(tenants[tenant], layers.configured)
      if (!isDeepStrictEqual(theirs, layers)) retainMost(settings, mergeLayers(theirs))
    }
    return settings
  }

  /**
   * Reloads the settings of every cached tenant from the settings plugin. A tenant's settings object is replaced only
   * if a value changed.
   */
  refresh(): void {
    for (const tenant of this.#byTenant.keys()) this.#refreshOne(tenant)
  }

  /**
   * Reloads the settings of the next `count` polled tenants from the settings plugin. Frequent small calls avoid
   * blocking the event loop. A tenant that is not in use is no longer polled.
   * @returns true if a pass over all of them has ended
   */
  refreshNext(count: number, isInUse: (tenant: TenantId) => boolean = () => true): boolean {
    for (let i = 0; i < count; i++) {
      this.#cursor ??= this.#polled.keys()
      const next = this.#cursor.next()
      if (next.done) {
        this.#cursor = null
        return true
      }
      if (isInUse(next.value)) this.#refreshOne(next.value)
      else {
        this.#polled.delete(next.value)
        // Caches of derived values must read this tenant's settings again.
        this.revision++
      }
    }
    return false
  }

  /** The number of tenants for which the plugin is polled. */
  get polled(): number {
    return this.#polled.size
  }

  /** Returns a sorted page of the tenants whose settings are overridden in the configuration or through the API. */
  namedAfter(after: string, limit: number): string[] {
    const entries = [this.#configured, this.#stored].flatMap((each) => each.keysAfter(after, limit + 1))
    return firstKeys([entries.filter((tenant) => tenant !== DEFAULT_TENANT), this.#set.keysAfter(after, limit)], limit)
  }

  /** The number of tenants whose settings are cached. */
  get size(): number {
    return this.#byTenant.size
  }

  #rebuildBase(): void {
    const before = this.#base
    const base = this.#common()
    if (!sameSettings(base, before)) this.#base = base
    for (const [tenant, settings] of this.#byTenant) {
      // Skip tenants without overrides, which are the majority. Merging and comparing the settings of 100,000 tenants
      // would block the event loop.
      if (settings !== before || this.#hasOwn(tenant)) this.#refreshOne(tenant)
      else if (this.#base !== before) this.#replace(tenant, this.#base)
    }
  }

  /** True if the plugin, the API or the configuration may override settings for this specific tenant. */
  #hasOwn(tenant: TenantId): boolean {
    return this.#options.plugin !== null || this.#set.has(tenant) || this.#isConfigured(tenant)
  }

  #isConfigured(tenant: TenantId): boolean {
    if (tenant === DEFAULT_TENANT) return false
    if (this.#stored.has(tenant)) return true
    return this.#configured.has(tenant) || this.#peers.some(({ tenants }) => Object.hasOwn(tenants, tenant))
  }

  #common(): TenantSettings {
    return Object.assign(this.resolve(null, this.layers(null)), this.#suspended)
  }

  /**
   * Returns the overrides that the configuration sets for this tenant alone. The tenant named `default` has none,
   * because the configuration entry `tenants.default` applies to all tenants.
   */
  #configuredOf(tenant: TenantId): Partial<TenantSettings> {
    return tenant === DEFAULT_TENANT ? {} : this.#entry(tenant)
  }

  /** Returns an entry of `tenants`: the local settings of this node's file, and the stored ones of the cluster. */
  #entry(name: string): Partial<TenantSettings> {
    const own = this.#inFile(name)
    if (!this.#stored.has(DEFAULT_TENANT)) return own
    const local = Object.entries(own).filter(([setting]) => !isStoredSetting(setting))
    return Object.assign(Object.fromEntries(local), this.#inForce(name).settings)
  }

  #inFile(name: string): Partial<TenantSettings> {
    return definedOnly(this.#configured.get(name))
  }

  #inForce(name: string): StoredOverrides {
    return withUnstored(
      this.#stored.get(name),
      this.#inFile(name),
      name === DEFAULT_TENANT ? this.#defaults : this.#base,
    )
  }

  #refreshOne(tenant: TenantId): void {
    const before = this.#byTenant.get(tenant)!
    const overrides = this.#provided(tenant)
    if (overrides === 'failed') return
    this.#incomplete.delete(tenant)
    const now = this.#merge(tenant, overrides)
    if (now !== before && !sameSettings(now, before)) this.#replace(tenant, now)
  }

  #replace(tenant: TenantId, settings: TenantSettings): void {
    const before = this.#byTenant.get(tenant)!
    this.#byTenant.set(tenant, settings)
    this.revision++
    for (const listener of this.#listeners) listener(tenant, settings, before)
  }

  #load(tenant: TenantId): TenantSettings {
    const evicted = evictOldest(this.#byTenant, this.#tenantsMax - 1)
    if (evicted !== undefined) {
      this.#incomplete.delete(evicted)
      this.#polled.delete(evicted)
      // A change of the evicted tenant's settings would go unnoticed.
      this.revision++
    }
    const overrides = this.#provided(tenant)
    if (overrides === 'failed') this.#incomplete.add(tenant)
    const settings = this.#merge(tenant, overrides === 'failed' ? null : overrides)
    this.#byTenant.set(tenant, settings)
    return settings
  }

  #merge(tenant: TenantId, provided: Partial<TenantSettings> | null): TenantSettings {
    const set = this.#set.get(tenant)
    if (provided === null && !this.#isConfigured(tenant)) {
      if (set === undefined) return this.#base
      // A change for all tenants merges each one again. This shortcut applies if no other value follows from `set`.
      if (this.#stored.has(DEFAULT_TENANT) && !INHERITED_BY_GROUPS.some((name) => name in set))
        return { ...this.#base, ...set, ...this.#suspended }
    }
    const configured = this.#configuredOf(tenant)
    const merged = this.resolve(tenant, { ...this.layers(null), configured, set: set ?? {}, plugin: provided ?? {} })
    return Object.assign(merged, this.#suspended)
  }

  /** Returns the plugin's valid overrides, or 'failed' if it threw. The tenant then keeps its current settings. */
  #provided(tenant: TenantId): Partial<TenantSettings> | null | 'failed' {
    const { plugin, guard } = this.#options
    if (plugin === null) return null
    try {
      const overrides = plugin.provide(tenant) ?? null
      const parsed = overrides === null ? null : parseSettings(overrides)
      if (parsed?.errors.length) this.#reportFailure(tenant, 'shape', parsed.errors.join('; '))
      else guard?.record('provide', { tenant, clientId: '' }, null)
      return parsed?.settings ?? null
    } catch (error) {
      this.#reportFailure(tenant, 'throw', errorMessage(error))
      return 'failed'
    }
  }

  /**
   * Reports a plugin failure. Logs only when the count is a power of two, because a broken plugin fails on every
   * refresh.
   */
  #reportFailure(tenant: TenantId, reason: PluginFailure['reason'], problem: string): void {
    if (this.#reporting) return
    this.#reporting = true
    this.#options.guard?.record('provide', { tenant, clientId: '' }, { reason, message: problem })
    this.#reporting = false
    this.#pluginFailures++
    if ((this.#pluginFailures & (this.#pluginFailures - 1)) !== 0) return
    const count = this.#pluginFailures
    this.#options.logger.warn(
      { tenant, problem, count },
      'Settings plugin failed or returned an invalid value: ignoring it',
    )
  }
}

function sorted(configured: ConfiguredSettings): SortedMap<string, Partial<TenantSettings>> {
  const entries = new SortedMap<string, Partial<TenantSettings>>()
  for (const [tenant, settings] of Object.entries(configured)) entries.set(tenant, settings)
  return entries
}

/** Merges the tenant settings of all sources. The source with the highest precedence wins. */
function mergeLayers(layers: SettingLayers): TenantSettings {
  const [defaults, ...overrides] = SETTING_SOURCES.map((source) => layers[source])
  return Object.assign({}, defaults as TenantSettings, withGroupFallbacks(Object.assign({}, ...overrides)))
}

/** Returns `own` with a peer's values for the settings that retain data. One that is withheld or invalid stays as in `own`. */
function retainingOf(
  reported: Readonly<Record<string, unknown>> = {},
  own: Partial<TenantSettings> = {},
): Partial<TenantSettings> {
  const kept = Object.entries(own).filter(([name]) => !RETAINING.includes(name) || name in reported)
  const given = Object.entries(reported).filter(([name, value]) => RETAINING.includes(name) && value !== null)
  return Object.assign(Object.fromEntries(kept), parseSettings(Object.fromEntries(given)).settings)
}

/** Removes undefined values, so that `{ a: undefined }` overrides nothing. */
function definedOnly(overrides: Partial<TenantSettings> | undefined): Partial<TenantSettings> {
  if (overrides === undefined) return {}
  return Object.fromEntries(Object.entries(overrides).filter(([, value]) => value !== undefined))
}
