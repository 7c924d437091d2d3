import { expect, test } from 'vitest'
import { deletesData, isStoredSetting, SETTINGS } from '../../../src/tenant/index.ts'

/** The settings that affect only a node's own connections. Any other belongs in src/tenant/setting-scopes.ts. */
const LOCAL = `
  mqtt31Enabled mqtt311Enabled mqtt5Enabled maximumQos retainEnabled wildcardSubscriptionEnabled
  subscriptionIdentifierEnabled sharedSubscriptionEnabled topicLevelsMax topicLevelBytesMax topicBytesMax
  payloadFormatValidation rejectControlCharacters topicAliasMax packetBytesMax receiveMaximum sendMaximum sendWindow
  publishesPerSecondMax publishRatePolicy readBytesPerSecondMax writtenBytesPerSecondMax filtersPerSubscribeMax
  filtersPerSessionMax filterBytesPerSessionMax keepAliveSecondsMin keepAliveSecondsMax serverKeepAliveSeconds
  willOnShutdown willBytesMax retainMatchMax connectionsMax streamReplay delayedPublish queueFanoutMax
  queueFanoutBytesMax groupFanoutMax groupSilenceSecondsMax ackTimeoutSeconds groupStrategy overlappingSubscriptions
  sessionMemoryBytesMax transientSubscriptionsMax connectsPerSecondMax inboundBytesPerSecondMax
  inboundMessagesPerSecondMax transientSubscribesPerSecondMax persistentSubscribesPerSecondMax
  transientUnsubscribesPerSecondMax persistentUnsubscribesPerSecondMax transientFanoutBytesPerSecondMax
  persistentFanoutBytesPerSecondMax retainSetsPerSecondMax retainSetBytesPerSecondMax retainMatchesPerSecondMax
  retainMatchBytesPerSecondMax`

test('every setting is classified as stored or as local', () => {
  expect(Object.keys(SETTINGS).filter((name) => !isStoredSetting(name))).toEqual(LOCAL.trim().split(/\s+/))
})

test('lowering any limit that retains data counts as deleting', () => {
  for (const [name, option] of Object.entries(SETTINGS))
    if ('retains' in option) expect(isStoredSetting(name) && deletesData(name, 2, 1), name).toBe(true)
})

test.each([
  ['groupMembersMax', 0, 5],
  ['groupMembersMax', 6, 5],
  ['queueDropPolicy', 'refuse', 'newest'],
  ['presenceClientIds', [], ['a*']],
  ['presenceClientIds', ['a*', 'b*'], ['a*']],
  ['durability', 'quorum-sync', 'quorum-mem'],
  ['forceTransient', false, true],
  ['queueQos0', true, false],
] as const)('%s deletes from %j to %j, but not the other way', (name, from, to) => {
  expect([deletesData(name, from, to), deletesData(name, to, from)]).toEqual([true, false])
})
