import type { IntegerOption, OptionUnit } from '../../base/option.ts'

/**
 * What a tenant can use up, over the whole cluster. `total`: so much at a time; `rate`: so much a second. The limit of each
 * is the tenant's setting of that name with `Max`.
 */
export const RESOURCES = {
  connections: 'total',
  sessionMemoryBytes: 'total',
  persistentSessions: 'total',
  persistentSessionBytes: 'total',
  transientSubscriptions: 'total',
  persistentSubscriptions: 'total',
  sharedSubscriptions: 'total',
  retainTopics: 'total',
  retainBytes: 'total',
  connectsPerSecond: 'rate',
  inboundBytesPerSecond: 'rate',
  inboundMessagesPerSecond: 'rate',
  transientSubscribesPerSecond: 'rate',
  persistentSubscribesPerSecond: 'rate',
  transientUnsubscribesPerSecond: 'rate',
  persistentUnsubscribesPerSecond: 'rate',
  transientFanoutBytesPerSecond: 'rate',
  persistentFanoutBytesPerSecond: 'rate',
  retainSetsPerSecond: 'rate',
  retainSetBytesPerSecond: 'rate',
  retainMatchesPerSecond: 'rate',
  retainMatchBytesPerSecond: 'rate',
} as const

export type Resource = keyof typeof RESOURCES
type OfKind<Kind> = { [Name in Resource]: (typeof RESOURCES)[Name] extends Kind ? Name : never }[Resource]
export type TotalName = OfKind<'total'>
export type RateName = OfKind<'rate'>

const names = Object.keys(RESOURCES) as Resource[]
export const TOTALS = names.filter((name): name is TotalName => RESOURCES[name] === 'total')
export const RATES = names.filter((name): name is RateName => RESOURCES[name] === 'rate')

/** Kept in ranges, whose leaders count it. */
export const STORED = [
  'persistentSessions',
  'persistentSessionBytes',
  'persistentSubscriptions',
  'sharedSubscriptions',
] as const satisfies TotalName[]
export type StoredUse = Readonly<Record<(typeof STORED)[number], number>>

/** Limits that were settings before there were quotas: 0 means none at all. */
type Older = 'connections' | 'retainTopics' | 'retainBytes'
const OLDER: ReadonlySet<Resource> = new Set<Older>(['connections', 'retainTopics', 'retainBytes'])

type QuotaSettings = { [Name in Exclude<Resource, Older> as `${Name}Max`]: number }
export type QuotaLimits = { readonly [Name in Resource as `${Name}Max`]: number }

/** Infinity = no limit. */
export function limitOf(settings: QuotaLimits, resource: Resource): number {
  const limit = settings[`${resource}Max`]
  return limit === 0 && !OLDER.has(resource) ? Number.POSITIVE_INFINITY : limit
}

type QuotaOption = IntegerOption & { readonly default: number; readonly live: true }

const GIB = 1024 ** 3
const COUNT_MAX = 1_000_000_000
const count = (sentence: string) => quota('count', COUNT_MAX, sentence)
const bytes = (sentence: string) => quota('bytes', 1024 * 1024 * GIB, sentence)
const perSecond = (sentence: string) => quota('per second', COUNT_MAX, sentence)
const bytesPerSecond = (sentence: string) => quota('bytes per second', 1024 * GIB, sentence)

function quota(unit: OptionUnit, max: number, sentence: string): QuotaOption {
  return { type: 'integer', default: 0, min: 0, max, unit, live: true, sentence: `${sentence}; 0 = no limit.` }
}

/** For all clients of a tenant on all nodes together. By default nobody is limited. */
export const QUOTA_SETTINGS: { readonly [Name in keyof QuotaSettings]: QuotaOption } = {
  sessionMemoryBytesMax: bytes('Bytes held in memory for clients: not sent yet, or not handled yet'),
  persistentSessionsMax: count('Sessions that outlive their connection'),
  persistentSessionBytesMax: bytes('Bytes waiting for persistent sessions'),
  transientSubscriptionsMax: count('Subscriptions that end with their connection'),
  persistentSubscriptionsMax: count('Subscriptions of persistent sessions'),
  sharedSubscriptionsMax: count('Members of shared subscriptions'),
  connectsPerSecondMax: perSecond('CONNECTs accepted'),
  inboundBytesPerSecondMax: bytesPerSecond('Bytes taken from clients, which are read more slowly above it'),
  inboundMessagesPerSecondMax: perSecond('Messages taken from clients, which are read more slowly above it'),
  transientSubscribesPerSecondMax: perSecond('Filters subscribed to by transient sessions'),
  persistentSubscribesPerSecondMax: perSecond('Filters subscribed to by persistent sessions'),
  transientUnsubscribesPerSecondMax: perSecond('Filters given up by transient sessions; above it they wait'),
  persistentUnsubscribesPerSecondMax: perSecond('Filters given up by persistent sessions; above it they wait'),
  transientFanoutBytesPerSecondMax: bytesPerSecond('Bytes sent on to transient subscribers; the rest is dropped'),
  persistentFanoutBytesPerSecondMax: bytesPerSecond('Bytes put into queues of sessions; above it publishers wait'),
  retainSetsPerSecondMax: perSecond('Retained messages set; above it publishers wait'),
  retainSetBytesPerSecondMax: bytesPerSecond('Bytes of retained messages set; above it publishers wait'),
  retainMatchesPerSecondMax: perSecond('Retained messages sent to new subscribers; above it they wait'),
  retainMatchBytesPerSecondMax: bytesPerSecond(
    'Bytes of retained messages sent to new subscribers; above it they wait',
  ),
}
