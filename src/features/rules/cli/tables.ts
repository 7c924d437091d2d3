import { formatAge, formatLine, formatTable } from '../../../command/table.ts'
import { formatWarnings } from '../../../command/typed-names.ts'
import { fieldsOf } from './plan.ts'
import type { RuleDetail, RuleList } from './stored.ts'
import { describeProblem } from './trace.ts'

type Entry = RuleList['rules'][number]

const COUNTERS: readonly (readonly [keyof Entry['counters'], string])[] = [
  ['matched', 'matched'],
  ['skipped', 'skipped'],
  ['changed', 'changed'],
  ['outputs', 'outputs'],
  ['dropped', 'dropped'],
  ['setAside', 'set aside'],
  ['refused', 'refused'],
  ['warnings', 'warnings'],
  ['errors', 'errors'],
]
const TITLES = COUNTERS.map(([, label]) => label.toUpperCase().replace(' ', '-'))

export function formatRules({ rules, unreachable }: RuleList): string {
  if (rules.length === 0) return 'No rules. Create some with: flockmq rules apply FILE\n'
  const rows = rules.map((entry) => [
    entry.rule.name,
    stateOf(entry),
    entry.source,
    ...COUNTERS.map(([key]) => String(entry.counters[key] ?? 0)),
    entry.rule.filter,
  ])
  const notes = rules.flatMap(({ rule, broken, lastError, lastWarning, warnings = [] }) => [
    ...(broken === null ? [] : [`rule ${rule.name} is broken: ${broken}`]),
    ...(lastError === null ? [] : [`last error of ${rule.name}: ${describeError(lastError)}`]),
    ...(lastWarning ? [`last warning of ${rule.name}: ${describeError(lastWarning)}`] : []),
    ...warnings.map((warning) => `warning for ${rule.name}: ${describeProblem(warning)}`),
  ])
  const table = formatTable([['NAME', 'STATE', 'SOURCE', ...TITLES, 'FILTER'], ...rows], new Set(TITLES))
  return table + notes.map(formatLine).join('') + formatUnreachable(unreachable)
}

export function formatRule(entry: RuleDetail): string {
  const { rule, source, broken, counters, lastError, lastWarning, warnings = [], unreachable } = entry
  const fields = fieldsOf(rule).filter(([field]) => field !== 'enabled')
  const definition = fields.flatMap(([field, value]) => {
    const lines = (field === 'orEvery' ? `${value}s` : String(value)).trimEnd().split('\n')
    return lines.map((line, index) => [index === 0 ? field : '', line])
  })
  const table = formatTable(
    [
      ...definition,
      [''],
      ['state', broken === null ? stateOf(entry) : `broken: ${broken}`],
      ['source', source],
      ...COUNTERS.map(([key, label]) => [label, String(counters[key] ?? 0)]),
      ['last error', lastError === null ? '-' : describeError(lastError)],
      ['last warning', lastWarning ? describeError(lastWarning) : '-'],
      ...warnings.map((warning) => ['warning', describeProblem(warning)]),
    ].map(([label = '', value = '']) => [label, value]),
  )
  return table + formatUnreachable(unreachable)
}

function stateOf({ rule, broken }: Entry): string {
  return broken !== null ? 'broken' : rule.enabled === false ? 'disabled' : 'enabled'
}

function describeError({ time, topic, field, message }: NonNullable<Entry['lastError']>): string {
  return `${field}: ${message} (on ${topic}, ${formatAge(Date.now() - time)} ago)`
}

function formatUnreachable(nodes: readonly string[]): string {
  return formatWarnings(nodes.map((node) => `the counters of node ${node} are missing`))
}
