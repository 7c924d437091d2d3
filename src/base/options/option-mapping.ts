/** Reads a definition that a user gives as one mapping of options, such as a stream. */
import { BrokerError } from '../errors.ts'
import { isMapping } from './mapping.ts'
import type { OptionValues, ScalarOption } from './option.ts'
import { parseOption } from './option-value.ts'

/** Maximum problems listed in one error message. */
const PROBLEMS_MAX = 20

export interface OptionProblem {
  key: string
  problem: string
}

/**
 * Returns the options with their declared types. Throws INVALID_ARGUMENT with the key and cause of each problem.
 * @param fallback the values of omitted options, in place of their defaults
 */
export function readOptions<Table extends Record<string, ScalarOption>>(
  noun: string,
  table: Table,
  input: unknown,
  fallback: { [Key in keyof Table]?: unknown },
): OptionValues<Table> {
  const keys = Object.keys(table).join(', ')
  if (!isMapping(input))
    throw invalidOptions(noun, [{ key: 'definition', problem: `must be a mapping with the keys ${keys}` }])
  const problems: OptionProblem[] = Object.keys(input)
    .filter((key) => !Object.hasOwn(table, key))
    .map((key) => ({ key: quoted(key), problem: `unknown key (known keys: ${keys})` }))
  const values = Object.entries(table).map(([key, spec]) => {
    const given = input[key] ?? fallback[key] ?? spec.default
    return [key, given === null ? null : readOption(key, spec, given, problems)]
  })
  if (problems.length > 0) throw invalidOptions(noun, problems)
  return Object.fromEntries(values)
}

export function invalidOptions(noun: string, problems: readonly OptionProblem[]): BrokerError {
  const lines = problems.slice(0, PROBLEMS_MAX).map(({ key, problem }) => `${key}: ${problem}`)
  return new BrokerError('INVALID_ARGUMENT', `Invalid ${noun} definition: ${lines.join('\n')}`)
}

function readOption(key: string, spec: ScalarOption, given: unknown, problems: OptionProblem[]): unknown {
  const parsed = parseOption(spec, given)
  if (!parsed.ok) {
    problems.push({ key, problem: `must be ${parsed.allowed}${parsed.cause === null ? '' : ` (${parsed.cause})`}` })
    return null
  }
  return parsed.value
}

export function quoted(text: string): string {
  return JSON.stringify(text.slice(0, 100))
}
