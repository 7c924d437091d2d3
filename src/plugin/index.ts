export { type CertificateField, type CertificateMapping, isTenantName, splitUserName } from './auth/identity.ts'
export { checkAnonymousBeyondLoopback, isLoopback, type ListenerAddress } from './auth/none.ts'
export { hashPassword } from './auth/password.ts'
export { deleteUser, listUsers, setPassword, type UserName } from './auth/users-edit.ts'
export { AuthGate, type AuthGateOptions } from './auth-gate.ts'
export * from './contract.ts'
export { stay, unlimited } from './defaults.ts'
export { DropCounters, OTHER_TENANTS } from './drop-counters.ts'
export { EventBus, type EventBusOptions } from './event-bus.ts'
export {
  DROP_REASONS,
  type DropReason,
  EVENTS,
  type EventDetail,
  type EventLevel,
  type EventType,
  failureWord,
} from './events.ts'
export { FLAPPING_OPTIONS, FlapGuard, type FlappingOptions } from './flapping.ts'
export { type PluginHostOptions, type Plugins, startPlugins } from './host.ts'
export type { Report as QuotaReport } from './quota/ledger.ts'
export { Quotas } from './quota/quotas.ts'
export type { Rate } from './quota/rate.ts'
export { limitOf, type RateName, RESOURCES, type Resource } from './quota/resources.ts'
export { NO_QUOTAS, type QuotaBook, type TenantUse } from './quota/tenant-use.ts'
export { ReservedTopics } from './reserved-topics.ts'
export { defaultSettings, parseSettings, SETTINGS, validateSettings } from './settings.ts'
export {
  type ConfiguredSettings,
  SETTING_SOURCES,
  type SettingLayers,
  type SettingSource,
  SettingsSource,
} from './settings-source.ts'
export { SubBrokerGate } from './sub-broker.ts'
