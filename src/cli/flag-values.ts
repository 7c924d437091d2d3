import type { OptionUnit } from '../base/options/option.ts'
import { findChoice } from '../base/options/option-value.ts'
import { findAmbiguity, parseQuantity, quantityExamples } from '../base/options/quantity.ts'
import { type AnyCommand, type Argument, InvalidArgumentError, type Option } from '../command/commander.ts'
import { expandHome, UnresolvedReference } from '../config/references.ts'

const PATH_PLACEHOLDERS = new Set(['file', 'folder', 'directory', 'path'])
const UNITS = new Map<string, OptionUnit>([
  ['seconds', 'seconds'],
  ['bytes', 'bytes'],
  ['n', 'count'],
  ['count', 'count'],
  ['percent', 'percent'],
])

/**
 * Makes command-line flags and arguments accept the same value formats as the configuration. The placeholder in the
 * help text selects the format: `<file>` expands `~`, `<seconds>` takes `1m30s`, `<count>` takes `10k`. Choices ignore
 * letter case. Call it after all commands are added.
 */
export function normalizeFlagValues(command: AnyCommand): void {
  for (const option of command.options) {
    // Do not expand `~` in the `--data` flag here. The flag sets the option `node.data`, which the configuration loader
    // already expands.
    if (option.long === '--data') continue
    normalize(option, option.long === '--seconds' ? 'seconds' : (/<([\w|]+)>/.exec(option.flags)?.[1] ?? ''))
  }
  for (const argument of command.registeredArguments) normalize(argument, argument.name())
  for (const subcommand of command.commands) normalizeFlagValues(subcommand)
}

function normalize(target: Option | Argument, placeholder: string): void {
  const convert = converterFor(placeholder, target.argChoices)
  if (convert === null || target.variadic) return
  const parse = target.parseArg
  target.argParser((text, previous: unknown) => (parse ? parse(convert(text), previous) : convert(text)))
}

function converterFor(placeholder: string, choices: string[] | undefined): ((text: string) => string) | null {
  if (choices !== undefined) return (text) => findChoice(choices, text) ?? text
  if (PATH_PLACEHOLDERS.has(placeholder)) return toPath
  // A placeholder such as `seconds|never` also allows its words.
  const [name, ...words] = placeholder.split('|')
  const unit = UNITS.get(name!)
  return unit === undefined ? null : (text) => findChoice(words, text) ?? toNumberText(text, unit)
}

function toPath(text: string): string {
  try {
    return expandHome(text, process.env)
  } catch (error) {
    throw error instanceof UnresolvedReference ? new InvalidArgumentError(error.message) : error
  }
}

function toNumberText(text: string, unit: OptionUnit): string {
  const ambiguity = findAmbiguity(text, unit)
  if (ambiguity !== null) throw new InvalidArgumentError(`${ambiguity}.`)
  // `Number` reads empty text as 0, so an unset shell variable in `--idle "$AGE"` would select every session.
  if (text.trim() !== '' && !Number.isNaN(Number(text))) return text
  const value = parseQuantity(text, unit)
  if (value === undefined) throw new InvalidArgumentError(`Write a number such as ${quantityExamples(unit)}.`)
  return String(value)
}
