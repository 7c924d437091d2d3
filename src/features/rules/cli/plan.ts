/** Works out what `flockmq rules apply` stores, and how that differs from the stored rules. */
import { isMapping } from '../../../base/options/mapping.ts'
import type { RuleDefinition } from '../../../rules/contract.ts'

export interface RuleChange {
  name: string
  /** `kept` is a stored rule that the file does not have. */
  action: 'create' | 'update' | 'unchanged' | 'kept' | 'delete'
  /** The fields that differ. Null stands for a field that is absent. */
  fields: { field: string; from: unknown; to: unknown }[]
}

export interface Plan {
  rules: RuleDefinition[]
  /** One for each rule in its new order, followed by the deletions. */
  changes: RuleChange[]
  /** True if stored rules change their order. */
  reordered: boolean
}

/**
 * The file's rules get the file's order, in the places that they had among the other stored rules. A new rule goes
 * before the file's next stored rule, or last. With `prune`, the other stored rules are deleted.
 */
export function planApply(stored: readonly RuleDefinition[], given: readonly RuleDefinition[], prune: boolean): Plan {
  const old = new Map(stored.map((rule) => [rule.name, rule]))
  const names = new Set(given.map(({ name }) => name))
  const waiting = [...given]
  const rules = stored.flatMap((rule) => {
    if (!names.has(rule.name)) return prune ? [] : [rule]
    return waiting.splice(0, waiting.findIndex(({ name }) => old.has(name)) + 1)
  })
  rules.push(...waiting)
  const changes = rules.map((rule): RuleChange => {
    const { name } = rule
    if (!old.has(name)) return { name, action: 'create', fields: [] }
    const fields = differences(old.get(name)!, rule)
    return { name, action: !names.has(name) ? 'kept' : fields.length > 0 ? 'update' : 'unchanged', fields }
  })
  for (const { name } of stored) if (prune && !names.has(name)) changes.push({ name, action: 'delete', fields: [] })
  const before = stored.filter(({ name }) => names.has(name))
  const reordered = given.filter(({ name }) => old.has(name)).some(({ name }, index) => name !== before[index]!.name)
  return { rules, changes, reordered }
}

function differences(old: RuleDefinition, rule: RuleDefinition): RuleChange['fields'] {
  const [from, to] = [new Map(fieldsOf(old)), new Map(fieldsOf(rule))]
  return [...new Set([...from.keys(), ...to.keys()])]
    .filter((field) => from.get(field) !== to.get(field))
    .map((field) => ({ field, from: from.get(field) ?? null, to: to.get(field) ?? null }))
}

/** Lists the values of a rule by their paths, such as `publish.topic`. */
export function fieldsOf(value: unknown, path = ''): [string, unknown][] {
  if (!isMapping(value)) return [[path, value]]
  return Object.entries(value).flatMap(([key, item]) => fieldsOf(item, path === '' ? key : `${path}.${key}`))
}
