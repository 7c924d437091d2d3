import type { IntegerOption, OptionUnit } from '../../base/options/option.ts'

/**
 * The resources that have a cluster-wide quota per tenant. A `total` quota limits the amount in use at a time, and a
 * `rate` quota the amount per second. Each limit is the tenant setting named after the resource plus `Max`, such as
 * `connectionsMax`.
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
  streamBytes: 'total',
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

/**
 * The quota resources that are kept in storage, unlike connections or rates. The leaders of the ranges that store them
 * count their usage.
 */
export const STORED = [
  'persistentSessions',
  'persistentSessionBytes',
  'persistentSubscriptions',
  'sharedSubscriptions',
  'streamBytes',
] as const satisfies TotalName[]
export type StoredUsage = Readonly<Record<(typeof STORED)[number], number>>

/** The quotas for which a limit of 0 allows nothing. For all other quotas, 0 means no limit. */
type ZeroAllowsNothing = 'connections' | 'retainTopics' | 'retainBytes'
const ZERO_ALLOWS_NOTHING: ReadonlySet<Resource> = new Set<ZeroAllowsNothing>([
  'connections',
  'retainTopics',
  'retainBytes',
])

type QuotaSettings = { [Name in Exclude<Resource, ZeroAllowsNothing> as `${Name}Max`]: number }
export type QuotaLimits = { readonly [Name in Resource as `${Name}Max`]: number }

const SETTING_NAMES = new Map(names.map((name) => [name, `${name}Max` as const]))

/** Returns the tenant's limit for a resource, or Infinity if there is none. */
export function limitOf(settings: QuotaLimits, resource: Resource): number {
  const limit = settings[SETTING_NAMES.get(resource)!]
  return limit === 0 && !ZERO_ALLOWS_NOTHING.has(resource) ? Number.POSITIVE_INFINITY : limit
}

export interface QuotaOption extends Omit<IntegerOption, 'keywords' | 'reload' | 'equalOn'> {
  readonly default: number
  readonly live: true
}

const GIB = 1024 ** 3
const COUNT_MAX = 1_000_000_000
const count = (sentence: string) => quota('count', COUNT_MAX, sentence)
const bytes = (sentence: string) => quota('bytes', 1024 * 1024 * GIB, sentence)
const perSecond = (sentence: string) => quota('per second', COUNT_MAX, sentence)
const bytesPerSecond = (sentence: string) => quota('bytes per second', 1024 * GIB, sentence)

function quota(unit: OptionUnit, max: number, sentence: string): QuotaOption {
  return { type: 'integer', default: 0, min: 0, max, unit, live: true, sentence: `${sentence}; 0 = no limit.` }
}

/** Quotas on all clients of a tenant across all nodes. They are unlimited by default. */
export const QUOTA_SETTINGS: { readonly [Name in keyof QuotaSettings]: QuotaOption } = {
  sessionMemoryBytesMax: bytes(
    'Maximum memory that the connections of the tenant use for unsent output, unprocessed input and pending publishes',
  ),
  persistentSessionsMax: count('Maximum persistent sessions'),
  persistentSessionBytesMax: bytes("Maximum bytes of messages queued for all of the tenant's persistent sessions"),
  transientSubscriptionsMax: count('Maximum subscriptions of transient sessions, which end with their connection'),
  persistentSubscriptionsMax: count("Maximum number of subscriptions across the tenant's persistent sessions"),
  sharedSubscriptionsMax: count("Maximum number of members across all of the tenant's shared subscriptions"),
  streamBytesMax: bytes(
    "Maximum bytes in all of the tenant's streams, before replication. Above it, publishes that a stream must record are refused",
  ),
  connectsPerSecondMax: perSecond('Maximum rate of accepted connections'),
  inboundBytesPerSecondMax: bytesPerSecond(
    'Maximum rate of bytes published by clients. Above it, the broker pauses reading from publishers',
  ),
  inboundMessagesPerSecondMax: perSecond(
    'Maximum rate of messages published by clients. Above it, the broker pauses reading from publishers',
  ),
  transientSubscribesPerSecondMax: perSecond('Maximum rate of new subscriptions by transient sessions'),
  persistentSubscribesPerSecondMax: perSecond('Maximum rate of new subscriptions by persistent sessions'),
  transientUnsubscribesPerSecondMax: perSecond(
    'Maximum rate of unsubscribes by transient sessions. Above it, unsubscribes are delayed',
  ),
  persistentUnsubscribesPerSecondMax: perSecond(
    'Maximum rate of unsubscribes by persistent sessions. Above it, unsubscribes are delayed',
  ),
  transientFanoutBytesPerSecondMax: bytesPerSecond(
    'Maximum rate of bytes delivered to transient sessions. Above it, messages are dropped',
  ),
  persistentFanoutBytesPerSecondMax: bytesPerSecond(
    'Maximum rate of bytes copied to persistent sessions, connectors and streams. Above it, publishers wait',
  ),
  retainSetsPerSecondMax: perSecond('Maximum rate of retained messages stored. Above it, publishers wait'),
  retainSetBytesPerSecondMax: bytesPerSecond(
    'Maximum rate of retained message bytes stored. Above it, publishers wait',
  ),
  retainMatchesPerSecondMax: perSecond(
    'Maximum rate of retained messages sent to new subscribers. Above it, delivery is delayed',
  ),
  retainMatchBytesPerSecondMax: bytesPerSecond(
    'Maximum rate of retained message bytes sent to new subscribers. Above it, delivery is delayed',
  ),
}
