/** Reads a connector's definition from a YAML or JSON file, or from standard input. */

import { readBounded } from '../../../base/io/bounded-read.ts'
import { decodeText, describeFileError, readTextFileSync } from '../../../base/io/text-file.ts'
import { isMapping } from '../../../base/options/mapping.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { printFailure } from '../../../command/report-error.ts'
import { type ConfigFile, parseConfigText } from '../../../config/config-file.ts'
import { type Environment, expandReferences, UnresolvedReference } from '../../../config/references.ts'
import { CONNECTOR_TYPES } from '../../../connectors/kinds.ts'
import { strayWarnings } from '../../../domain/stray-characters.ts'

/** Maximum size of a connector definition. It equals the HTTP API's limit for a request body. */
const BYTES_MAX = 64 * 1024

type Mapping = Record<string, unknown>

/** Reads the definition of the connector `name`. The file `-` is standard input. */
export async function readDefinition(file: string, name: string): Promise<Mapping> {
  const source = file === '-' ? 'standard input' : file
  let text: string
  try {
    text = file === '-' ? await readStdin() : readTextFileSync(file, BYTES_MAX)
  } catch (error) {
    throw new CommandError(EXIT.usage, `Cannot read the definition from ${source}: ${describeFileError(error)}`)
  }
  const definition = parseDefinition(text, source, name, process.env)
  for (const warning of nameWarnings(definition, '')) printFailure(`warning: ${source}: ${warning}`)
  return definition
}

/** Returns a warning for each topic and client id of a definition that has a stray character. */
function nameWarnings(value: unknown, key: string): string[] {
  if (typeof value === 'string') return /(?:topic|prefix|clientId)$/i.test(key) ? strayWarnings(key, value) : []
  if (typeof value !== 'object' || value === null || key.endsWith('headers')) return []
  return Object.entries(value).flatMap(([name, item]) => nameWarnings(item, key === '' ? name : `${key}.${name}`))
}

/**
 * Finds a connector's definition in a file and expands its `${...}` references. The file may hold:
 * - the definition itself;
 * - the definition under the key `NAME`, or under `connectors` and then `NAME`;
 * - the output of `flockmq connectors show --json`.
 */
export function parseDefinition(text: string, source: string, name: string, environment: Environment): Mapping {
  const file = parseConfigText(text, source)
  if (Array.isArray(file)) throw new CommandError(EXIT.usage, file.join('\n'))
  for (const path of [['definition'], [], ['connectors', name], [name]]) {
    const found = path.reduce((value, key) => (isMapping(value) ? value[key] : undefined), file.content)
    if (isMapping(found) && 'type' in found) return expand(found, path, file, environment) as Mapping
  }
  const expected = `"type" (${CONNECTOR_TYPES.join(', ')}) at the top level, or under connectors.${name}`
  throw new CommandError(EXIT.usage, `${source}: no connector definition found; expected ${expected}`)
}

/**
 * Maximum nesting depth of a connector definition. The limit also stops the endless recursion of a YAML alias that
 * refers to itself.
 */
const DEPTH_MAX = 16

function expand(value: unknown, path: string[], file: ConfigFile, environment: Environment): unknown {
  const invalid = (problem: string) => new CommandError(EXIT.usage, `${file.where(path)}: ${problem}`)
  if (path.length > DEPTH_MAX) throw invalid(`values are nested more than ${DEPTH_MAX} deep`)
  const child = (item: unknown, key: string | number) => expand(item, [...path, String(key)], file, environment)
  if (Array.isArray(value)) return value.map(child)
  if (isMapping(value)) return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, child(item, key)]))
  if (typeof value === 'number' && file.isRewrittenNumber(path)) {
    throw invalid('YAML reads this value as a number with other digits; put it in quotes')
  }
  try {
    return typeof value === 'string' ? expandReferences(value, environment).text : value
  } catch (error) {
    throw error instanceof UnresolvedReference ? invalid(error.message) : error
  }
}

async function readStdin(): Promise<string> {
  if (process.stdin.isTTY) throw new Error('it is a terminal; give a file, or pipe the definition in')
  return decodeText(await readBounded(process.stdin, BYTES_MAX))
}
