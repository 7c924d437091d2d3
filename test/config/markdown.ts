/** Markdown formatting for the generated reference pages. */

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
