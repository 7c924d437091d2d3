import type { TenantId } from '../domain/ids.ts'

/** The quotas on what a tenant defines through the API. Lowering one deletes nothing, and a restore ignores them. */
export const COUNT_QUOTA_SETTINGS = {
  streamsMax: quota(100, 50_000, 'Maximum streams'),
  partitionsPerStreamMax: { ...quota(64, 64, ''), min: 1, sentence: 'Maximum partitions of a new stream.' },
  declaredGroupsMax: quota(100, 50_000, 'Maximum declared groups'),
  connectorsMax: quota(256, 50_000, 'Maximum connectors'),
  rulesMax: quota(64, 64, 'Maximum message rules that are defined through the API'),
  ruleBytesMax: {
    ...quota(65_536, 65_536, 'Maximum stored size of the message rules that are defined through the API'),
    unit: 'bytes',
  },
  usersMax: quota(1_000_000_000, 1_000_000_000, 'Maximum stored users, within api.usersPerTenantMax'),
  rolesMax: quota(10_000, 10_000, 'Maximum stored user roles'),
  tokensMax: quota(1_000, 1_000, 'Maximum stored API tokens'),
  bansMax: quota(10_000, 10_000, "Maximum bans, when a tenant's own token adds one"),
} as const

type SettingName = keyof typeof COUNT_QUOTA_SETTINGS
export type CountedName = SettingName extends `${infer Name}Max` ? Name : never
export const COUNTED = Object.keys(COUNT_QUOTA_SETTINGS).map((name) => name.slice(0, -'Max'.length)) as CountedName[]

export interface CountQuotas {
  of(tenant: TenantId): Readonly<Record<SettingName, number>>
}

/** Returns a tenant's quota. Without `quotas`, or for records that belong to no tenant, that is the default. */
export function countQuotaOf(quotas: CountQuotas | undefined, tenant: string | null, name: SettingName): number {
  return quotas && tenant ? quotas.of(tenant as TenantId)[name] : COUNT_QUOTA_SETTINGS[name].default
}

function quota(byDefault: number, max: number, subject: string) {
  const sentence = `${subject}; 0 = none are accepted.`
  return {
    type: 'integer',
    default: byDefault,
    min: 0,
    max,
    unit: 'count',
    live: true,
    sentence,
  } as const
}
