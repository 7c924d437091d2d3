/** The limits that a user or role can have in place of its tenant's. Every auth provider supplies them in this schema. */
import { isMapping } from '../base/options/mapping.ts'
import { formatInteger, parseOption } from '../base/options/option-value.ts'
import { SETTINGS, type TenantSettings } from './settings.ts'
import { parseNetworks } from './user-networks.ts'

/** The limits that correspond to a tenant setting. The only other one is `networks`. */
export const USER_LIMIT_OPTIONS = {
  queueMessagesMax: SETTINGS.queueMessagesMax,
  queueBytesMax: SETTINGS.queueBytesMax,
  queueDropPolicy: SETTINGS.queueDropPolicy,
  sendWindow: SETTINGS.sendWindow,
  publishesPerSecondMax: SETTINGS.publishesPerSecondMax,
  connectionsMax: {
    ...SETTINGS.connectionsMax,
    min: 1,
    sentence: "Maximum concurrent connections of one user across all nodes. The tenant's quota applies too.",
  },
} as const

type Name = keyof typeof USER_LIMIT_OPTIONS
export type UserLimits = Partial<Pick<TenantSettings, Name>> & {
  /** The IP addresses and CIDR ranges from which the user may connect, and `unix` for Unix sockets. Default: any. */
  networks?: string[]
}
/** Limits before validation. A number may be text with a unit, and null stands for a limit that is not set. */
export type UserLimitsInput = { readonly [Key in Name]?: string | number | null } & {
  readonly networks?: string | readonly string[] | null
}

/** The limits that replace a tenant setting, and so could exceed it. */
export const CAPPED_LIMITS = ['queueMessagesMax', 'queueBytesMax', 'publishesPerSecondMax'] as const
export type CappedLimit = (typeof CAPPED_LIMITS)[number]
/** A client's limits. Those in `capped` were set by a tenant's token, and cannot exceed the tenant's settings. */
export type ClientLimits = UserLimits & { capped?: readonly CappedLimit[] }

/** Returns the stricter of two limits, where 0 is no limit. */
export function capLimit(value: number, ceiling: number): number {
  return ceiling === 0 ? value : Math.min(value || ceiling, ceiling)
}

export const USER_LIMIT_NAMES: readonly (keyof UserLimits)[] = [
  ...(Object.keys(USER_LIMIT_OPTIONS) as Name[]),
  'networks',
]

/** Validates limits. Returns undefined if none is set, and throws the error that `fail` makes of the first problem. */
export function parseUserLimits(raw: unknown, fail: (problem: string) => Error): UserLimits | undefined {
  if (raw === undefined || raw === null) return undefined
  if (!isMapping(raw)) throw fail('the limits must be an object, such as {"queueMessagesMax": 1000000}')
  const unknown = Object.keys(raw).find((name) => !USER_LIMIT_NAMES.includes(name as Name))
  if (unknown !== undefined) {
    throw fail(`unknown limit ${JSON.stringify(unknown.slice(0, 40))}: expected ${USER_LIMIT_NAMES.join(', ')}`)
  }
  const entries = USER_LIMIT_NAMES.filter((name) => (raw[name] ?? null) !== null).map((name) => {
    if (name === 'networks') return [name, parseNetworks(raw[name], fail)]
    const parsed = parseOption(USER_LIMIT_OPTIONS[name], raw[name])
    if (!parsed.ok) throw fail(`limit "${name}" must be ${parsed.allowed}${parsed.cause ? ` (${parsed.cause})` : ''}`)
    return [name, parsed.value]
  })
  return entries.length === 0 ? undefined : Object.fromEntries(entries)
}

/** Splits `NAME=VALUE` pairs, without validating them. An empty value becomes null. */
export function splitLimitPairs(pairs: readonly string[], fail: (problem: string) => Error): UserLimitsInput {
  const entries = pairs.map((pair) => {
    const at = pair.indexOf('=')
    if (at < 0) throw fail('write each limit as NAME=VALUE, such as queueMessagesMax=1000000')
    return [pair.slice(0, at).trim(), pair.slice(at + 1).trim() || null]
  })
  return Object.fromEntries(entries)
}

export function formatLimitPairs(limits: UserLimits = {}): string[] {
  return Object.entries(limits).map(
    ([name, value]) => `${name}=${name === 'queueBytesMax' ? formatInteger(SETTINGS[name], value as number) : value}`,
  )
}

/** Maximum different limits for which the result of {@link withUserLimits} is cached, per object of tenant settings. */
const CACHED_MAX = 1_000
const cache = new WeakMap<TenantSettings, Map<string, TenantSettings>>()

/**
 * Returns the settings of a client that has these limits. Clients with equal limits share the object. It keeps all of
 * the tenant's quotas, including `connectionsMax`.
 */
export function withUserLimits(tenant: TenantSettings, limits: ClientLimits | undefined): TenantSettings {
  if (limits === undefined) return tenant
  const { connectionsMax: _, networks: _networks, capped = [], ...own } = limits
  const key = JSON.stringify([own, capped])
  const known = cache.get(tenant) ?? new Map<string, TenantSettings>()
  if (known.has(key)) return known.get(key)!
  const settings = { ...tenant, ...own }
  for (const name of tenant.userLimitsCapped ? CAPPED_LIMITS : capped) {
    settings[name] = capLimit(settings[name], tenant[name])
  }
  if (known.size >= CACHED_MAX) known.clear()
  cache.set(tenant, known.set(key, settings))
  return settings
}
