/** The checks and the write that the API and the configuration file share. */
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import type { CountLimit, MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { SettingChange } from '../../kv/meta/index.ts'
import { META_LIMITS } from '../../kv/meta/limits.ts'
import { parseRules } from '../../rules/compile.ts'
import { InvalidRule } from '../../rules/contract.ts'
import { encodeList, keyOf, type RuleList, type StoredRule } from './records.ts'

/** Maximum size of each section over all tenants. Half of the cluster metadata stays free for other settings. */
const SECTION_BYTES_MAX = META_LIMITS.settingsBytesMax / 4
const TENANTS_MAX = META_LIMITS.settingsMax / 10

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
  return meta.commit('rules', [{ section, name: keyOf(tenant), value, expected }, ...others], [clusterLimit(section)])
}

/** Returns the limit on the lists of all tenants in a section. */
export function clusterLimit(section: string): CountLimit {
  const refusal = `Cannot store the rules: the cluster holds at most ${SECTION_BYTES_MAX} bytes of rules, for at most ${TENANTS_MAX} tenants`
  return { section, prefix: '', countMax: TENANTS_MAX, bytesMax: SECTION_BYTES_MAX, refusal }
}

export function checkSize({ length }: Uint8Array): void {
  if (length <= META_LIMITS.valueBytesMax) return
  const problem = `the stored list would have ${length} bytes, but the limit is ${META_LIMITS.valueBytesMax}`
  throw new InvalidRule({ rule: null, index: null, field: '', position: null, problem, hint: null })
}
