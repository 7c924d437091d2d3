import type { SettingDifference, SettingsComparison } from '../../rpc/generated/node.ts'
import { withGroupFallbacks } from '../../tenant/group-limits.ts'
import {
  ANY_LISTENER_AUTH,
  isListenerAuth,
  type ReportedValue,
  type ReportedValues,
  type SettingsReport,
} from './report.ts'
import { tenantsDigestOf } from './report-codec.ts'

/** Maximum differences that are described. Further ones are only counted. */
const DIFFERENCES_MAX = 20
/** Maximum values in a message, and nodes for each value. */
const NAMED_MAX = 5
const VALUE_CHARS_MAX = 200

export type Differences = Pick<SettingsComparison, 'differing' | 'differences'>

/** Reads one setting from a report. A node for which it returns null or undefined is not compared. */
type Reader = (report: SettingsReport) => ReportedValue | undefined

/** Finds the settings whose values differ. Nodes that share a report object cost only one comparison. */
export function compareSettings(nodes: readonly { name: string; report: SettingsReport }[]): Differences {
  const names = new Map<SettingsReport, string[]>()
  for (const { name, report } of nodes) names.set(report, [...(names.get(report) ?? []), name])
  const found = new Map<string, Map<string, string[]>>()
  for (const [key, read] of names.size > 1 ? readersOf([...names.keys()]) : []) {
    const byValue = new Map<string, string[]>()
    for (const [report, own] of names) {
      const value = read(report) ?? null
      if (value === null) continue
      const text = Array.isArray(value) ? `[${value.join(', ')}]` : String(value)
      byValue.set(text, [...(byValue.get(text) ?? []), ...own])
    }
    if (byValue.size > 1) found.set(key, byValue)
  }
  if ([...found.keys()].some(isListenerAuth)) found.delete(ANY_LISTENER_AUTH)
  const differences = [...found].slice(0, DIFFERENCES_MAX).map(([key, byValue]) => describe(key, byValue))
  return { differing: found.size, differences }
}

/** Yields the tenants last, so that thousands of them cannot hide another difference. */
function* readersOf(reports: readonly SettingsReport[]): Generator<[key: string, read: Reader]> {
  const keysOf = (part: (report: SettingsReport) => object | undefined): string[] =>
    [...new Set(reports.flatMap((report) => Object.keys(part(report) ?? {})))].sort()
  for (const key of keysOf(({ values }) => values)) yield [key, ({ values }) => values[key]]
  if (reports.some(({ tenantsDigest }) => tenantsDigest !== undefined)) {
    // Digests are comparable only between nodes that use the same settings.
    const countOf = ({ defaults }: SettingsReport): number => Object.keys(defaults).length
    const most = Math.max(...reports.map(countOf))
    yield ['tenants', (report) => (countOf(report) === most ? `checksum ${tenantsDigestOf(report)}` : null)]
  }
  for (const tenant of new Set(['default', ...keysOf(({ tenants }) => tenants)])) {
    for (const name of keysOf(({ tenants }) => tenants[tenant]))
      yield [`tenants.${tenant}.${name}`, (report) => tenantValue(report, tenant, name)]
  }
}

function tenantValue(report: SettingsReport, tenant: string, name: string): ReportedValue | undefined {
  const { tenants, defaults, tenantsDigest } = report
  if (tenantsDigest !== undefined && tenant !== 'default') return null
  const configured: ReportedValues = withGroupFallbacks({ ...tenants.default, ...tenants[tenant] })
  return name in configured ? configured[name] : defaults[name]
}

function describe(key: string, byValue: ReadonlyMap<string, string[]>): SettingDifference {
  const values = Array.from(byValue, ([text, nodes]) => ({
    value: shortened(text),
    nodes: nodes.toSorted(),
  })).sort((a, b) => b.nodes.length - a.nodes.length || (a.value < b.value ? -1 : 1))
  const parts = values.map(({ value, nodes }) => `${value} on ${listed(nodes, ', ')}`)
  const subject = key === ANY_LISTENER_AUTH || isListenerAuth(key) ? `${key} (or plugins.auth)` : key
  return { key, values, message: `${subject} is ${listed(parts, '; ')}: configure the same value on every node` }
}

export function shortened(text: string): string {
  return text.length > VALUE_CHARS_MAX ? `${text.slice(0, VALUE_CHARS_MAX)}...` : text
}

export function listed(items: readonly string[], separator: string): string {
  const more = items.length > NAMED_MAX ? ` and ${items.length - NAMED_MAX} more` : ''
  return items.slice(0, NAMED_MAX).join(separator) + more
}
