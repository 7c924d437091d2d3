/** Markdown formatting for the generated reference pages. */
import { isSecret, type ScalarOption } from '../../src/base/option.ts'
import { describeAllowed, formatInteger } from '../../src/base/option-value.ts'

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

/** Describes the values that an option allows, for a table cell. */
export function markdownValues(spec: ScalarOption): string {
  if (isSecret(spec)) return spec.type === 'list' ? 'list of secrets' : 'secret'
  switch (spec.type) {
    case 'integer': {
      const max = formatInteger(spec, spec.max)
      const unit = spec.unit === undefined || spec.unit === 'count' ? '' : ` ${spec.unit}`
      return `${formatInteger(spec, spec.min)} to ${max}${max.endsWith('B') ? unit.replace(' bytes', '') : unit}`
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
