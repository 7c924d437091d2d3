import { isMapping } from '../base/options/mapping.ts'
import { findStrayInFilter, strayWarnings } from '../domain/stray-characters.ts'

/** Returns a warning for each rule whose filter looks mistyped. The definition need not have been validated. */
export function ruleFilterWarnings(definition: unknown): string[] {
  return ['out', 'in'].flatMap((direction) => {
    const rules = isMapping(definition) ? definition[direction] : null
    return (Array.isArray(rules) ? rules : []).flatMap((rule, index) =>
      typeof rule?.filter === 'string'
        ? strayWarnings(`${direction}.${index}.filter:`, rule.filter, findStrayInFilter)
        : [],
    )
  })
}
