import { isMapping } from './mapping.ts'
import type { ChoiceOption, IntegerOption, ListOption, ScalarOption, StringOption } from './option.ts'
import { findAmbiguity, parseQuantity, quantityExamples } from './quantity.ts'

/**
 * The result of parsing a configuration value. On failure, it holds a phrase that describes the allowed values (to
 * follow "must be") and, where that is not obvious, why the given value was rejected.
 */
export type ParsedOption = { ok: true; value: OptionScalar } | { ok: false; allowed: string; cause: string | null }
export type OptionScalar = boolean | number | string | readonly string[] | Readonly<Record<string, string>> | null

/**
 * Parses one option value from YAML, the environment or `--set`. A string is accepted for every type, so `"8091"` is a
 * valid port. Numbers may carry a unit (`10Mi`, `100k`, `1m30s`). Booleans and choices are case-insensitive.
 * A number with two readings, such as `1M` for a duration, is refused.
 */
export function parseOption(spec: ScalarOption, raw: unknown): ParsedOption {
  const value = readScalar(spec, raw)
  if (value !== undefined) return { ok: true, value }
  return { ok: false, allowed: describeAllowed(spec), cause: describeCause(spec, raw) }
}

function readScalar(spec: ScalarOption, raw: unknown): OptionScalar | undefined {
  switch (spec.type) {
    case 'boolean':
      return readBoolean(raw)
    case 'integer':
      return findChoice(spec.keywords ?? [], raw) ?? readInteger(spec, raw)
    case 'choice':
      return readChoice(spec, raw)
    case 'list':
      return readList(spec, raw)
    case 'mapping':
      return readMapping(raw)
    case 'string': {
      const text = readKeywords(spec, raw) ?? readText(raw)
      if (text === undefined || spec.pattern === undefined) return text
      return new RegExp(spec.pattern, 'u').test(text) ? text : undefined
    }
    case 'secret':
      return readText(raw)
  }
}

function readKeywords({ keywords = [], combinable }: StringOption, raw: unknown): string | undefined {
  const words = combinable
    ? [raw].flat().flatMap((item) => (typeof item === 'string' ? item.split(',') : [item]))
    : [raw]
  const found = words.map((word) => findChoice(keywords, word))
  return found.length > 0 && !found.includes(undefined) ? found.join() : undefined
}

function isText(raw: unknown): raw is string | number {
  return typeof raw === 'string' || typeof raw === 'number'
}

/** Accepts only a string without control characters, because those would break lines in logs and files. */
function readText(raw: unknown): string | undefined {
  if (!isText(raw)) return undefined
  const text = String(raw)
  return text !== '' && !/\p{Cc}/u.test(text) ? text : undefined
}

/** Reads true, yes, on and 1, or false, no, off and 0, in any letter case. */
export function readBoolean(raw: unknown): boolean | undefined {
  if (typeof raw === 'boolean') return raw
  if (findChoice(['true', 'yes', 'on', '1'], raw) !== undefined) return true
  return findChoice(['false', 'no', 'off', '0'], raw) === undefined ? undefined : false
}

/** Finds the allowed choice that matches `raw` case-insensitively, and returns its canonical spelling. */
export function findChoice<Choice extends string | number>(
  choices: readonly Choice[],
  raw: unknown,
): Choice | undefined {
  if (!isText(raw)) return undefined
  const wanted = String(raw).trim().toLowerCase()
  return choices.find((choice) => String(choice).toLowerCase() === wanted)
}

/**
 * Parses an option that has a fixed set of choices. If the only choices are `off` and one other value, a boolean is
 * accepted too: false selects `off`, and true selects the other value.
 */
function readChoice({ choices }: ChoiceOption, raw: unknown): string | number | undefined {
  const enabled = choices.length === 2 && choices.includes('off') ? readBoolean(raw) : undefined
  if (enabled === undefined) return findChoice(choices, raw)
  return choices.find((choice) => (choice !== 'off') === enabled)
}

function readInteger(spec: IntegerOption, raw: unknown): number | undefined {
  if (typeof raw === 'string' && findAmbiguity(raw, spec.unit) !== null) return undefined
  const value = typeof raw === 'string' ? parseQuantity(raw, spec.unit) : raw
  if (typeof value !== 'number' || !Number.isSafeInteger(value)) return undefined
  if (value === 0 && spec.allowsZero) return 0
  return value >= spec.min && value <= spec.max ? value : undefined
}

function isByteUnit({ unit }: IntegerOption): boolean {
  return unit === 'bytes' || unit === 'bytes per second'
}

function readList({ choices, pattern, itemsMax }: ListOption, raw: unknown): readonly string[] | undefined {
  const parts = typeof raw === 'string' ? splitList(raw) : raw
  if (!Array.isArray(parts) || parts.length > (itemsMax ?? parts.length)) return undefined
  const values = parts.map((part) => (choices ? findChoice(choices, part) : readText(part)))
  if (values.includes(undefined)) return undefined
  const texts = values as string[]
  return pattern === undefined || texts.every((text) => new RegExp(pattern, 'u').test(text)) ? texts : undefined
}

function readMapping(raw: unknown): Readonly<Record<string, string>> | undefined {
  const given = typeof raw === 'string' ? splitPairs(raw) : isMapping(raw) ? Object.entries(raw) : undefined
  const pairs = given?.map(([name, value]) => [readText(name), readText(value)])
  if (pairs === undefined || pairs.flat().includes(undefined)) return undefined
  const mapping = Object.fromEntries(pairs)
  return Object.keys(mapping).length === pairs.length ? mapping : undefined
}

/** Splits `a: 1, b: 2`, which may be in braces. If the text has line breaks, only they separate the pairs. */
function splitPairs(text: string): string[][] {
  return text
    .replace(/^\s*\{(.*)\}\s*$/, '$1')
    .split(text.includes('\n') ? '\n' : ',')
    .filter((part) => part.trim() !== '')
    .map((part) => {
      const [name = '', ...value] = part.split(':')
      return [name, value.join(':')].map(unquote)
    })
}

/**
 * Explains why an option value was rejected, for example for an unknown unit. Only numbers are quoted from the input,
 * so the text cannot leak a secret.
 */
function describeCause(spec: ScalarOption, raw: unknown): string | null {
  if (spec.type === 'mapping') return null
  if (spec.type !== 'integer') {
    const items: unknown[] = Array.isArray(raw) ? raw : [raw]
    if (items.some((item) => typeof item === 'string' && /\p{Cc}/u.test(item))) {
      return 'it holds a line break or another control character'
    }
    const takesText = spec.type !== 'boolean' && spec.type !== 'choice'
    const isMisread =
      items.some((item) => typeof item === 'boolean') || (spec.type === 'list' && typeof raw === 'number')
    return takesText && isMisread ? 'put it in quotes if it is text' : null
  }
  if (typeof raw !== 'string') return null
  const ambiguity = findAmbiguity(raw, spec.unit)
  if (ambiguity !== null) return ambiguity
  const value = parseQuantity(raw, spec.unit)
  if (value === undefined) return `unknown number format or unit; write ${quantityExamples(spec.unit)}`
  if (String(value) === raw.trim()) return null
  const amount = spec.unit === undefined || spec.unit === 'count' ? `${value}` : `${value} ${spec.unit}`
  return Number.isInteger(value) ? `it is ${amount}` : `it is ${amount}, not a whole number`
}

function splitList(text: string): string[] {
  const inner = text.trim().replace(/^\[(.*)\]$/s, '$1')
  return inner.trim() === '' ? [] : inner.split(',').map(unquote)
}

function unquote(text: string): string {
  return text.trim().replace(/^(['"])(.*)\1$/, '$2')
}

/** Describes the allowed values of an option, as a phrase that follows "must be" in an error message. */
export function describeAllowed(spec: ScalarOption): string {
  switch (spec.type) {
    case 'boolean':
      return 'true or false'
    case 'integer':
      return [describeInteger(spec), ...(spec.allowsZero ? ['0'] : []), ...(spec.keywords ?? [])].join(', or ')
    case 'choice':
      return `one of ${spec.choices.join(', ')}`
    case 'list':
      return spec.choices
        ? `a list of ${spec.choices.join(', ')}`
        : (spec.allowed ?? 'a list of texts, separated by commas')
    case 'mapping':
      return 'a mapping of distinct names to texts, as in "name: value"'
    case 'string':
      if (spec.combinable) return `a text on one line, or a list of ${spec.keywords!.join(', ')}`
      return spec.allowed ?? 'a text on one line, not empty'
    case 'secret':
      return 'a text on one line, not empty'
  }
}

function describeInteger(spec: IntegerOption): string {
  const limits = `from ${formatInteger(spec, spec.min)} to ${formatInteger(spec, spec.max)}`
  if (isByteUnit(spec)) return `${spec.unit} ${limits}`
  return `an integer ${limits}${spec.unit === undefined || spec.unit === 'count' ? '' : ` ${spec.unit}`}`
}

/** Formats byte counts with the largest binary unit that divides them, and other numbers as plain digits. */
export function formatInteger(spec: IntegerOption, value: number): string {
  if (!isByteUnit(spec) || value === 0) return String(value)
  for (const [unit, factor] of [
    ['GiB', 1024 ** 3],
    ['MiB', 1024 ** 2],
    ['KiB', 1024],
  ] as const) {
    if (value % factor === 0) return `${value / factor}${unit}`
  }
  return String(value)
}
