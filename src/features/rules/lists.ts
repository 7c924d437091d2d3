/** The checks and the write that the API and the configuration file share. */
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../domain/ids.ts'
import { clusterLimitOf } from '../../kv/catalog/cluster-limits.ts'
import type { CountLimit, MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { MetaState, SettingChange } from '../../kv/meta/index.ts'
import { META_LIMITS } from '../../kv/meta/limits.ts'
import { parseRules } from '../../rules/compile.ts'
import { InvalidRule } from '../../rules/contract.ts'
import { type CountQuotas, countQuotaOf } from '../../tenant/count-quotas.ts'
import { decodeList, encodeList, keyOf, type RuleList, type StoredRule } from './records.ts'

/** Throws if a tenant's rules from the file and from the API share a name, or together exceed a limit. */
export function checkTogether(file: readonly StoredRule[], api: readonly StoredRule[]): void {
  const shared = api.find(({ name }) => file.some((other) => other.name === name))
  if (shared !== undefined) {
    const advice = 'rename or delete one of them'
    throw new BrokerError(
      'CONFLICT',
      `Rule "${shared.name}" is defined both in a configuration file and through the API: ${advice}`,
    )
  }
  if (file.length === 0 || api.length === 0) return
  try {
    parseRules([...file, ...api])
  } catch (error) {
    if (!(error instanceof InvalidRule)) throw error
    const hint = `this includes the ${file.length} rules of the configuration file`
    throw new InvalidRule({ ...error.detail, index: null, hint })
  }
}

/** Stores a tenant's list, or removes it if `list` is null. Returns the revision, or null if `expected` is outdated. */
export function writeList(
  meta: MetaSettings,
  { section, tenant, expected }: { section: string; tenant: TenantId; expected: number },
  list: RuleList | null,
  others: readonly SettingChange[] = [],
): Promise<number | null> {
  const value = list && encodeList(list)
  if (value !== null) checkSize(value)
  return meta.commit(
    'rules',
    [{ section, name: keyOf(tenant), value, expected }, ...others],
    [clusterLimit(meta.state, section)],
  )
}

/** Returns the limit on the lists of all tenants in a section. */
export function clusterLimit(state: MetaState, section: string): CountLimit {
  const [countMax, bytesMax] = [clusterLimitOf(state, 'ruleTenantsMax'), clusterLimitOf(state, 'ruleBytesMax')]
  const refusal = `Cannot store the rules: the cluster holds at most ${bytesMax} bytes of rules, for at most ${countMax} tenants (see \`flockmq limits\`)`
  return { section, prefix: '', countMax, bytesMax, refusal }
}

/** Returns what a stored list counts against its tenant's quotas. */
export function sizeOf(value: Uint8Array | null): { rules: number; ruleBytes: number } {
  return { rules: (value && decodeList(value)?.rules.length) ?? 0, ruleBytes: value?.length ?? 0 }
}

/** Throws if a list grows beyond a quota. This holds for concurrent edits too, because each replaces the whole list. */
export function checkQuotas(
  quotas: CountQuotas | undefined,
  tenant: TenantId,
  stored: Uint8Array | null,
  list: RuleList,
): void {
  const value = encodeList(list)
  checkSize(value)
  const [before, after] = [sizeOf(stored), sizeOf(value)]
  for (const name of ['rules', 'ruleBytes'] as const) {
    const quota = countQuotaOf(quotas, tenant, `${name}Max`)
    if (after[name] <= Math.max(quota, before[name])) continue
    const cause = `the quota ${name}Max of tenant "${tenant}" is ${quota}, but they need ${after[name]}`
    throw new BrokerError('QUOTA_EXCEEDED', `Cannot store the rules: ${cause}`)
  }
}

export function checkSize({ length }: Uint8Array): void {
  if (length <= META_LIMITS.valueBytesMax) return
  const problem = `the stored list would have ${length} bytes, but the limit is ${META_LIMITS.valueBytesMax}`
  throw new InvalidRule({ rule: null, index: null, field: '', position: null, problem, hint: null })
}
