import { formatInteger } from '../base/options/option-value.ts'
import { SETTINGS, sameSetting, type TenantSettings } from './settings.ts'

type SettingName = keyof TenantSettings

/** The node's own limits, which cap those of every tenant. */
export interface NodeLimits {
  packetBytesMax: number
}

const MQTT5_ONLY: readonly SettingName[] = [
  'topicAliasMax',
  'subscriptionIdentifierEnabled',
  'keepAliveSecondsMin',
  'keepAliveSecondsMax',
  'serverKeepAliveSeconds',
  'sessionExpirySecondsMin',
  'publishRatePolicy',
]
const PERSISTENT_ONLY: readonly SettingName[] = [
  'sessionExpirySecondsMin',
  'sessionExpirySecondsMax',
  'queueMessagesMax',
  'queueDropPolicy',
  'queueQos0',
  'persistentSessionsMax',
  'persistentSubscriptionsMax',
  'persistentSubscribesPerSecondMax',
  'persistentUnsubscribesPerSecondMax',
]
const RETAIN_ONLY: readonly SettingName[] = [
  'retainTopicsMax',
  'retainBytesMax',
  'retainSetsPerSecondMax',
  'retainSetBytesPerSecondMax',
]
const SHARED_ONLY: readonly SettingName[] = [
  'groupFanoutMax',
  'groupMembersMax',
  'groupSilenceSecondsMax',
  'ackTimeoutSeconds',
  'groupStrategy',
  'orderedGroups',
  'groupOrderKeys',
  'queueOrderedGroups',
  'groupRequireAcks',
  'groupPartitionsMax',
  'sharedSubscriptionsMax',
]

/**
 * Returns a tenant's non-default settings that have no effect, because another setting or a node limit overrides them.
 * Each maps to a text that completes the warning "<setting> has no effect ...".
 */
export function ineffectiveSettings(settings: TenantSettings, node: NodeLimits): Map<SettingName, string> {
  const found = new Map<SettingName, string>()
  const add = (applies: boolean, names: readonly SettingName[], reason: string) => {
    for (const name of applies ? names : []) {
      if (!sameSetting(settings[name], SETTINGS[name].default) && !found.has(name)) found.set(name, reason)
    }
  }
  const capped = (name: SettingName, cap: SettingName) => {
    add(settings[name] > settings[cap], [name], `above ${cap} (${settings[cap]})`)
  }
  const nodeBytes = formatInteger(SETTINGS.packetBytesMax, node.packetBytesMax)
  add(
    settings.packetBytesMax > node.packetBytesMax,
    ['packetBytesMax'],
    `above the node's mqtt.limits.packetBytesMax (${nodeBytes}), because the smaller limit applies; raise that on every node`,
  )
  add(!settings.mqtt5Enabled, MQTT5_ONLY, 'with mqtt5Enabled: false')
  add(settings.forceTransient, PERSISTENT_ONLY, 'with forceTransient: true')
  add(!settings.retainEnabled, RETAIN_ONLY, 'with retainEnabled: false')
  add(!settings.sharedSubscriptionEnabled, SHARED_ONLY, 'with sharedSubscriptionEnabled: false')
  add(settings.publishesPerSecondMax === 0, ['publishRatePolicy'], 'without publishesPerSecondMax')
  add(
    settings.serverKeepAliveSeconds > 0,
    ['keepAliveSecondsMin', 'keepAliveSecondsMax'],
    'with serverKeepAliveSeconds',
  )
  capped('sessionExpirySecondsMin', 'sessionExpirySecondsMax')
  capped('topicLevelBytesMax', 'topicBytesMax')
  add(settings.willBytesMax > node.packetBytesMax, ['willBytesMax'], `above mqtt.limits.packetBytesMax (${nodeBytes})`)
  return found
}
