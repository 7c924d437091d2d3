import { isMapping } from '../base/options/mapping.ts'
import type { RecordsOption } from '../base/options/option.ts'
import type { Path } from './keys.ts'
import { type Environment, expandReferences, UnresolvedReference } from './references.ts'

export interface ExpandedList {
  list: unknown[]
  variables: string[]
  problems: { at: Path; problem: string }[]
}

/** Deeper values are left to the list's validator. The limit also ends a YAML alias that contains itself. */
const DEPTH_MAX = 4

/** Expands the `${NAME}` references in a `verbatim` list. */
export function expandVerbatim(records: RecordsOption, list: unknown[], environment: Environment): ExpandedList {
  const variables: string[] = []
  const problems: ExpandedList['problems'] = []

  function expand(value: unknown, at: Path): unknown {
    if (typeof value === 'string') return expandText(value, at)
    if (!isMapping(value) || at.length > DEPTH_MAX) return value
    return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, expand(item, [...at, name])]))
  }

  function expandText(text: string, at: Path): string | null {
    if (!text.includes('${')) return text
    try {
      const expanded = expandReferences(text, environment)
      if (expanded.files.length > 0) {
        throw new UnresolvedReference(`a ${records.entryName} is shown by the API, so it cannot read a secret file`)
      }
      variables.push(...expanded.variables)
      // As for any other option, `${NAME:-}` with an unset variable leaves the key unset.
      return expanded.text === '' && expanded.variables.length === 0 ? null : expanded.text
    } catch (error) {
      if (!(error instanceof UnresolvedReference)) throw error
      problems.push({ at, problem: error.message })
      return null
    }
  }

  return { list: list.map((entry, index) => expand(entry, [String(index)])), variables, problems }
}
