/**
 * Classifies every tenant setting. One that decides about stored data has one value in the whole cluster, which the
 * configuration files change. One that affects only a node's own connections follows that node's file.
 */
import { type DropPolicy, toDropPolicy, toQueueLimit } from '../domain/queue-limits.ts'
import { sameSetting, type TenantSettings } from './settings.ts'

/** Whether changing a setting can delete stored data, or stop storing data that is acknowledged. */
type Deletes<Value> = (from: Value, to: Value) => boolean

const DURABILITIES = ['none', 'quorum-mem', 'quorum-sync']

const never = (): boolean => false
const lowered: Deletes<number> = (from, to) => to < from
const queueLowered: Deletes<number> = (from, to) => toQueueLimit(to) < toQueueLimit(from)
const turnedOff: Deletes<boolean> = (from, to) => from && !to
const turnedOn: Deletes<boolean> = (from, to) => !from && to
/** `oldest` and `newest` drop different messages, so neither is a safe replacement for the other. */
const dropsOthers: Deletes<DropPolicy | 'auto'> = (from, to) =>
  toDropPolicy(from) !== toDropPolicy(to) && to !== 'refuse'

const DELETES = {
  queueMessagesMax: queueLowered,
  queueBytesMax: queueLowered,
  queueDropPolicy: dropsOthers,
  queueQos0: turnedOff,
  userLimitsCapped: turnedOn,
  groupQueueMessagesMax: queueLowered,
  groupQueueBytesMax: queueLowered,
  groupQueueDropPolicy: dropsOthers,
  groupMembersMax: (from, to) => to !== 0 && (from === 0 || to < from),
  queueOrderedGroups: turnedOff,
  sessionExpirySecondsMin: lowered,
  sessionExpirySecondsMax: lowered,
  forceTransient: turnedOn,
  // With `client-id`, any user's Clean Start deletes a session.
  sessionOwner: (from, to) => from === 'user' && to !== 'user',
  presence: turnedOff,
  presenceClientIds: (from, to) => to.length > 0 && (from.length === 0 || from.some((each) => !to.includes(each))),
  presenceRetentionSeconds: lowered,
  sparkplugAware: turnedOff,
  durability: (from, to) => DURABILITIES.indexOf(to) < DURABILITIES.indexOf(from),
  // Above these two limits, presence states and retained wills are lost, because no publisher can be refused.
  retainTopicsMax: lowered,
  retainBytesMax: lowered,
  // The others refuse new data, or only arrange it.
  changedTopicsMax: never,
  delayedMessagesMax: never,
  delayedBytesMax: never,
  persistentSessionsMax: never,
  persistentSessionBytesMax: never,
  persistentSubscriptionsMax: never,
  sharedSubscriptionsMax: never,
  streamBytesMax: never,
  streamsMax: never,
  partitionsPerStreamMax: never,
  declaredGroupsMax: never,
  connectorsMax: never,
  rulesMax: never,
  ruleBytesMax: never,
  usersMax: never,
  rolesMax: never,
  tokensMax: never,
  bansMax: never,
  orderedGroups: never,
  groupOrderKeys: never,
  groupRequireAcks: never,
  groupPartitionsMax: never,
} satisfies { [Name in keyof TenantSettings]?: Deletes<TenantSettings[Name]> }

export type StoredSetting = keyof typeof DELETES
export const STORED_NAMES = Object.keys(DELETES) as StoredSetting[]

export function isStoredSetting(name: string): name is StoredSetting {
  return Object.hasOwn(DELETES, name)
}

export function deletesData(name: StoredSetting, from: unknown, to: unknown): boolean {
  return (DELETES[name] as Deletes<unknown>)(from, to)
}

export function sameStoredSettings(a: TenantSettings, b: TenantSettings): boolean {
  return STORED_NAMES.every((name) => sameSetting(a[name], b[name]))
}
