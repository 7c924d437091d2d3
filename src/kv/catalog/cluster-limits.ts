/** The limits on the definitions of all tenants together. One that the operator has set is stored as a decimal number. */
import type { MetaState } from '../meta/index.ts'

export const LIMITS_SECTION = 'limits'

const MIB = 2 ** 20

/** Run the benchmark `definitions` before raising a `max`. */
export const CLUSTER_LIMITS = {
  streamsMax: limit('count', 1_000, 20_000, 'Maximum streams of all tenants.'),
  declaredGroupsMax: limit('count', 1_000, 20_000, 'Maximum declared groups of all tenants.'),
  connectorsMax: limit('count', 256, 256, 'Maximum connectors of all tenants.'),
  ruleTenantsMax: limit('count', 10_000, 20_000, 'Maximum tenants with message rules.'),
  ruleBytesMax: limit('bytes', 4 * MIB, 13 * MIB, 'Maximum stored size of the message rules of all tenants.'),
} as const

export type ClusterLimitName = keyof typeof CLUSTER_LIMITS
export const CLUSTER_LIMIT_NAMES = Object.keys(CLUSTER_LIMITS) as ClusterLimitName[]

function limit(unit: 'count' | 'bytes', byDefault: number, max: number, sentence: string) {
  return { type: 'integer', unit, default: byDefault, min: 0, max, sentence } as const
}

export function clusterLimitOf(state: MetaState, name: ClusterLimitName): number {
  const stored = state.setting(LIMITS_SECTION, name)
  return (stored && decodeLimit(stored.value)) ?? CLUSTER_LIMITS[name].default
}

export function encodeLimit(value: number): Uint8Array {
  return Buffer.from(String(value))
}

/** Returns null if the value is damaged. */
export function decodeLimit(value: Uint8Array): number | null {
  const text = Buffer.from(value).toString()
  return /^\d{1,15}$/.test(text) ? Number(text) : null
}
