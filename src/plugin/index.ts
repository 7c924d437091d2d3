export { type CertificateField, type CertificateMapping, isTenantName, splitUserName } from '../auth/identity.ts'
export { checkAnonymousBeyondLoopback, isLoopback, type ListenerAddress } from '../auth/none.ts'
export { hashPassword } from '../auth/password.ts'
export { deleteUser, listUsers, setPassword, type UserName } from '../auth/users-edit.ts'
export { AuthGate, type AuthGateOptions } from '../auth/guard.ts'
export * from './contract.ts'
export { stay, unlimited } from './defaults.ts'
export { DropCounters, OTHER_TENANTS } from '../events/drop-counters.ts'
export { EventBus, type EventBusOptions } from '../events/event-bus.ts'
export {
  DROP_REASONS,
  type DropReason,
  EVENTS,
  type EventDetail,
  type EventLevel,
  type EventType,
  failureWord,
} from '../events/catalogue.ts'
export { FLAPPING_OPTIONS, FlapGuard, type FlappingOptions } from '../auth/flapping.ts'
export { type PluginHostOptions, type Plugins, startPlugins } from '../node/plugins.ts'
export type { Report as QuotaReport } from '../tenant/quota/allocator.ts'
export { Quotas } from '../tenant/quota/quotas.ts'
export type { Rate } from '../tenant/quota/rate-quota.ts'
export { limitOf, type RateName, RESOURCES, type Resource } from '../tenant/quota/resources.ts'
export { NO_QUOTAS, type QuotaBook, type TenantUse } from '../tenant/quota/tenant-usage.ts'
export { ReservedTopics } from '../events/reserved-topics.ts'
export { defaultSettings, parseSettings, SETTINGS, validateSettings } from '../tenant/settings.ts'
export {
  type ConfiguredSettings,
  SETTING_SOURCES,
  type SettingLayers,
  type SettingSource,
  SettingsSource,
} from '../tenant/settings-source.ts'
export { SubBrokerGate } from './sub-broker.ts'
