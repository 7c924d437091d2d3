import { yaml } from '../base/io/libraries.ts'
import { entryOptions, isSecret, type OptionSpec, type OptionTable } from '../base/options/option.ts'
import { MASK, maskUrls } from '../base/text/redaction.ts'
import { join, type Path } from './keys.ts'
import type { LoadedConfig } from './loaded-config.ts'
import { SCHEMA } from './schema.ts'

/** Formats the configuration as YAML or JSON, with the source of each value. Secrets are masked. */
export function printConfig(loaded: LoadedConfig, format: 'yaml' | 'json'): string {
  const masked = maskConfig(loaded)
  if (format === 'json') return `${JSON.stringify(masked, null, 2)}\n`
  return printTable(SCHEMA, masked.config, [], loaded).join('')
}

/** Returns the configuration with its secrets masked, and the source of each value by dotted key. */
export function maskConfig(loaded: LoadedConfig): { config: Record<string, unknown>; sources: Record<string, string> } {
  return { config: maskTable(SCHEMA, loaded.config, [], loaded.hidden), sources: Object.fromEntries(loaded.origins) }
}

function maskTable(
  table: OptionTable,
  values: Record<string, unknown>,
  path: Path,
  hidden: ReadonlySet<string>,
): Record<string, unknown> {
  const result: Record<string, unknown> = {}
  for (const [name, value] of Object.entries(values)) {
    result[name] = maskOption(table[name]!, value, [...path, name], hidden)
  }
  return result
}

function maskOption(spec: OptionSpec, value: unknown, path: Path, hidden: ReadonlySet<string>): unknown {
  if (isSecret(spec) || hidden.has(join(path))) {
    return Array.isArray(value) ? value.map(() => MASK) : value === null ? null : MASK
  }
  if (spec.type === 'group') return maskTable(spec.options, value as Record<string, unknown>, path, hidden)
  if (spec.type === 'records') {
    if (spec.verbatim) return value
    const entries = value as Record<string, unknown>[]
    return entries.map((entry, index) => maskTable(spec.entries, entry, [...path, String(index)], hidden))
  }
  if (spec.type !== 'map') return maskUrls(value)
  const entries = Object.entries(value as Record<string, Record<string, unknown>>)
  return Object.fromEntries(
    entries.map(([name, entry]) => [name, maskTable(entryOptions(spec, entry.type), entry, [...path, name], hidden)]),
  )
}

function printTable(table: OptionTable, values: Record<string, unknown>, path: Path, loaded: LoadedConfig): string[] {
  const lines: string[] = []
  for (const [name, value] of Object.entries(values)) {
    const spec = table[name]!
    const own = [...path, name]
    if (spec.type === 'group') {
      lines.push(
        `${indent(path)}${name}:\n`,
        ...printTable(spec.options, value as Record<string, unknown>, own, loaded),
      )
    } else if (spec.type === 'map') {
      const entries = Object.entries(value as Record<string, Record<string, unknown>>)
      lines.push(`${indent(path)}${name}:${entries.length === 0 ? ' {}' : ''}\n`)
      for (const [entryName, entry] of entries) {
        lines.push(`${indent(own)}${scalar(entryName)}:${Object.keys(entry).length === 0 ? ' {}' : ''}\n`)
        lines.push(...printTable(entryOptions(spec, entry.type), entry, [...own, entryName], loaded))
      }
    } else if (spec.type === 'records') {
      const entries = value as Record<string, unknown>[]
      lines.push(`${indent(path)}${name}:${entries.length === 0 ? ' []' : ''}\n`)
      for (const [index, entry] of entries.entries()) {
        if (spec.verbatim) {
          const text = yaml().stringify([entry], { lineWidth: 0, singleQuote: true })
          lines.push(text.replace(/^(?=.)/gm, indent(own)))
          continue
        }
        const [first, ...rest] = printTable(spec.entries, entry, [...own, String(index)], loaded)
        lines.push(`${indent(own)}- ${first!.trimStart()}`, ...rest)
      }
    } else {
      lines.push(`${indent(path)}${name}: ${scalar(value)} # ${loaded.origins.get(join(own)) ?? 'default'}\n`)
    }
  }
  return lines
}

function indent(path: Path): string {
  return '  '.repeat(path.length)
}

/** Formats a value as single-line YAML. */
export function scalar(value: unknown): string {
  return yaml().stringify(value, { collectionStyle: 'flow', lineWidth: 0, singleQuote: true }).trimEnd()
}
