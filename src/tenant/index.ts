export { GROUP_FALLBACKS } from './group-limits.ts'
export { DEFAULT_PREFIXES, type DefaultPrefix, PREFIX_LEVELS, type PrefixSetting } from './prefixes.ts'
export { isPresenceClient, PRESENCE_GRACE_MS, PresenceClients } from './presence-clients.ts'
export type { GaugeQuota } from './quota/gauge-quota.ts'
export { Quotas } from './quota/quotas.ts'
export type { RateQuota } from './quota/rate-quota.ts'
export { limitOf, type RateName, RESOURCES, type Resource } from './quota/resources.ts'
export { NO_QUOTAS, publishRates, type QuotaIndex, storageRates, type TenantQuotaUsage } from './quota/tenant-usage.ts'
export { deletesData, isStoredSetting, STORED_NAMES, sameStoredSettings } from './setting-scopes.ts'
export {
  defaultSettings,
  gateOfSetting,
  parseSettings,
  SETTING_GROUPS,
  SETTINGS,
  sameSetting,
} from './settings.ts'
export {
  type ConfiguredSettings,
  SETTING_SOURCES,
  type SettingLayers,
  type SettingSource,
  SettingsSource,
} from './settings-source.ts'
export { TENANT_STATES, type TenantState, TenantStates } from './states.ts'
export { type UserLimits, withUserLimits } from './user-limits.ts'
export { isInNetworks, UNIX_NETWORK } from './user-networks.ts'
