import { isMapping } from '../base/options/mapping.ts'
import { isSecret, type ScalarOption } from '../base/options/option.ts'
import { type OptionScalar, parseOption } from '../base/options/option-value.ts'
import { withoutPoint } from '../base/options/quantity.ts'
import { maskUrl } from '../base/text/redaction.ts'
import { type Environment, expandHome, expandReferences, readSecretFile, UnresolvedReference } from './references.ts'
import { isSecretFile } from './secrets.ts'

export type ReadValue =
  /** A valid configuration value. `hidden` is true if it was read from a file and must not be printed. */
  | { kind: 'value'; value: OptionScalar; hidden: boolean; warning?: string }
  /**
   * The option counts as not configured. Its value was the reference `${NAME:-}`, and the environment variable NAME is
   * unset.
   */
  | { kind: 'absent' }
  /**
   * A configuration value that cannot be used. The kind `unresolved` means that it refers to an environment variable or
   * file that is not available to this process.
   */
  | { kind: 'invalid' | 'unresolved'; problem: string }

/**
 * Converts the raw value of a configuration option. It expands `${...}` references to environment variables and files,
 * parses the result, and then expands `~` in paths.
 */
export function readValue(spec: ScalarOption, raw: unknown, environment: Environment): ReadValue {
  try {
    return expandAndParse(spec, raw, environment)
  } catch (error) {
    return unresolved(error)
  }
}

/**
 * Reads the value of the secret configuration option `spec` from the file at `path`. If the option is a list, each line
 * is one item.
 */
export function readSecretValue(spec: ScalarOption, path: string): ReadValue {
  let lines: string[]
  try {
    lines = linesOf(readSecretFile(path))
  } catch (error) {
    return unresolved(error)
  }
  if (spec.type !== 'list' && lines.length > 1) {
    return { kind: 'invalid', problem: `the file has ${lines.length} lines; it must hold only the secret` }
  }
  const parsed = parseOption(spec, spec.type === 'list' ? lines : lines[0])
  if (parsed.ok) return { kind: 'value', value: parsed.value, hidden: true }
  return { kind: 'invalid', problem: 'the file holds control characters; write the secret as hex or base64' }
}

function hasLines(item: unknown): item is string {
  return typeof item === 'string' && item.includes('\n')
}

function linesOf(text: string): string[] {
  return text.trim().split(/\s*\n\s*/)
}

function unresolved(error: unknown): ReadValue {
  if (!(error instanceof UnresolvedReference)) throw error
  return { kind: 'unresolved', problem: error.message }
}

function expandAndParse(spec: ScalarOption, raw: unknown, environment: Environment): ReadValue {
  const variables = new Set<string>()
  let hidden = false
  /**
   * Expands the `${...}` references in a configuration value, or in one element of a list or mapping. Returns undefined, meaning
   * not configured, if the text is `${NAME:-}` and the environment variable NAME is unset.
   */
  const expand = (item: unknown): unknown => {
    if (item === raw && spec.type === 'mapping' && isMapping(item)) {
      const entries = Object.entries(item).map(([name, value]) => [name, value === item ? value : expand(value)])
      return Object.fromEntries(entries.filter(([, value]) => value !== undefined))
    }
    if (typeof item !== 'string' || !item.includes('${')) return item
    const result = expandReferences(item, environment, spec.type === 'string' && spec.placeholders)
    for (const name of result.variables) variables.add(name)
    hidden ||= result.files.length > 0
    if (result.text !== '') return result.text
    if (result.variables.length === 0) return undefined
    if (item === raw && spec.type === 'list' && !isSecret(spec)) return ''
    throw new UnresolvedReference(`the environment variable ${result.variables[0]} is empty`)
  }
  const expanded = Array.isArray(raw) ? raw.map(expand).filter((item) => item !== undefined) : expand(raw)
  if (expanded === undefined) return { kind: 'absent' }
  if (spec.type === 'string' && spec.path && typeof expanded === 'string' && expanded.includes('-----BEGIN')) {
    return { kind: 'invalid', problem: 'must be the path of a file, not PEM text' }
  }
  let parsed = parseOption(spec, expanded)
  // A list of secrets may have one item per line, as in its file, wherever its text comes from.
  if (!parsed.ok && spec.type === 'list' && isSecret(spec) && [expanded].flat().some(hasLines)) {
    parsed = parseOption(
      spec,
      [expanded].flat().flatMap((item) => (hasLines(item) ? linesOf(item) : item)),
    )
  }
  if (!parsed.ok) {
    const shown = hidden || isSecret(spec) || isSecretFile(spec) ? 'this value' : describeValue(expanded)
    const source = variables.size === 0 ? '' : ` (from ${[...variables].join(', ')})`
    const cause = parsed.cause === null ? '' : ` (${parsed.cause})`
    return { kind: 'invalid', problem: `${shown}${source} is not allowed; must be ${parsed.allowed}${cause}` }
  }
  const warning = hidden ? null : describeDecimalPoint(spec, expanded)
  return { kind: 'value', value: withHome(spec, parsed.value, environment), hidden, ...(warning && { warning }) }
}

function withHome(spec: ScalarOption, value: OptionScalar, environment: Environment): OptionScalar {
  if (spec.type === 'string' && spec.path) return expandHome(value as string, environment)
  if (spec.type === 'mapping' && spec.path && isMapping(value))
    return Object.fromEntries(
      Object.entries(value).map(([name, path]) => [name, expandHome(path as string, environment)]),
    )
  if (spec.type === 'list' && spec.path) return (value as string[]).map((item) => expandHome(item, environment))
  return value
}

/**
 * Describes a value for an error message. Mappings and text of several lines are not shown, because a wrongly indented
 * secret may be in them.
 */
function describeValue(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map((item) => (Array.isArray(item) ? 'a list' : describeValue(item)))}]`
  if (typeof value === 'string' && /\n./.test(value)) return 'text of several lines'
  if (typeof value === 'string') return JSON.stringify(maskUrl(value))
  return typeof value === 'object' && value !== null ? 'a mapping' : String(value)
}

/** Points out a limit on stored data such as `1.095d`, whose author may have meant a thousand times as much. */
function describeDecimalPoint(spec: ScalarOption, raw: unknown): string | null {
  const thousands = spec.type === 'integer' && spec.retains && typeof raw === 'string' ? withoutPoint(raw) : null
  return thousands === null ? null : `${raw} has a decimal point: for thousands, write ${thousands}`
}
