/** Markdown formatting for the generated reference pages. */
import { isSecret, type ScalarOption } from '../../../src/base/options/option.ts'
import { describeAllowed, formatInteger } from '../../../src/base/options/option-value.ts'

export function markdownTable(header: readonly string[], rows: readonly (readonly string[])[]): string {
  const line = (cells: readonly string[]) => `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |`
  return [line(header), `|${'---|'.repeat(header.length)}`, ...rows.map(line)].join('\n')
}

/** Escapes the characters that Markdown would interpret, except inside code spans. */
export function markdownText(text: string): string {
  return text.replaceAll(/`[^`]*`|[<*$]/g, (match) => (match.length === 1 ? `\\${match}` : match))
}

/** Lists names as code in a sentence: "`a`, `b` and `c`". */
export function markdownNames(names: readonly string[]): string {
  return new Intl.ListFormat('en-GB').format(names.map((name) => `\`${name}\``))
}

/** Describes the values that an option allows, for a table cell. Omits a unit that is in the option's name. */
export function markdownValues(name: string, spec: ScalarOption): string {
  if (isSecret(spec)) return spec.type === 'list' ? 'list of secrets' : 'secret'
  switch (spec.type) {
    case 'integer': {
      const range = `${spec.allowsZero ? '0, or ' : ''}${formatInteger(spec, spec.min)} to ${formatInteger(spec, spec.max)}`
      const { unit = 'count' } = spec
      return unit === 'count' || name.toLowerCase().includes(unit.replaceAll(' ', '')) ? range : `${range} ${unit}`
    }
    case 'choice':
      return spec.choices.map((choice) => `\`${choice}\``).join(', ')
    case 'list':
      return spec.choices ? describeAllowed(spec) : 'list'
    case 'string':
      return spec.allowed ?? (spec.path && !spec.keywords ? 'path' : 'string')
    default:
      return spec.type
  }
}
