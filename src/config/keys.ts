import type {
  GroupOption,
  MapOption,
  OptionSpec,
  OptionTable,
  RecordsOption,
  ScalarOption,
} from '../base/options/option.ts'
import { nearest } from '../base/text/nearest.ts'
import { isSecretFile } from './secrets.ts'

/** The path of an option from the root, such as `['mqtt', 'listeners', 'tcp', 'port']`. */
export type Path = readonly string[]

export interface FoundOption {
  path: Path
  spec: ScalarOption
}

/**
 * How configuration keys are spelled in one source of configuration. Environment variables join words with `_` and
 * ignore case, while `--set` flags join them with dots.
 */
export interface Naming {
  joiner: string
  normal(name: string): string
  /**
   * Converts a name that the user chose for a map entry, such as a listener, from this source's spelling to the one in
   * the configuration.
   */
  entryName(text: string): string
}

export const DOTTED: Naming = { joiner: '.', normal: (name) => name, entryName: (text) => text }

export const ENVIRONMENT: Naming = {
  joiner: '_',
  normal: (name) => name.toLowerCase().replaceAll(/[_-]/g, ''),
  entryName: (text) => text.toLowerCase(),
}

/** Looks up the named configuration entries, such as listeners, that the sources read so far have defined. */
export interface KnownEntries {
  /** Returns the names of the entries of the map at `path`. */
  names(path: Path): string[]
  /**
   * Returns the allowed options of one entry in a configuration map or list, such as a listener. They may depend on the
   * entry's `type`.
   */
  options(spec: MapOption | RecordsOption, path: Path): OptionTable
}

export function isScalar(spec: OptionSpec): spec is ScalarOption {
  return spec.type !== 'group' && spec.type !== 'map' && spec.type !== 'records'
}

/**
 * Finds the configuration option for a key that was split into `words` at a separator, such as `_` or `.`. Returns null
 * if there is none. An option's name may itself contain the separator, so every way of joining the leading words is
 * tried.
 */
export function findOption(
  table: OptionTable,
  words: readonly string[],
  naming: Naming,
  known: KnownEntries,
): FoundOption | null {
  return findInTable(table, words, [], { naming, known })
}

interface Search {
  naming: Naming
  known: KnownEntries
}

function findInTable(table: OptionTable, words: readonly string[], path: Path, search: Search): FoundOption | null {
  for (let count = 1; count <= words.length; count++) {
    const head = search.naming.normal(words.slice(0, count).join(search.naming.joiner))
    const name = Object.keys(table).find((option) => search.naming.normal(option) === head)
    const found = name === undefined ? null : findInOption(table[name]!, words.slice(count), [...path, name], search)
    if (found) return found
  }
  return null
}

function findInOption(spec: OptionSpec, words: readonly string[], path: Path, search: Search): FoundOption | null {
  if (isScalar(spec)) return words.length === 0 ? { path, spec } : null
  return spec.type === 'group' ? findInTable(spec.options, words, path, search) : findInMap(spec, words, path, search)
}

function findInMap(
  spec: MapOption | RecordsOption,
  words: readonly string[],
  path: Path,
  search: Search,
): FoundOption | null {
  const { naming } = search
  const known = search.known.names(path)
  let fresh: FoundOption | null = null
  for (let count = 1; count < words.length; count++) {
    const text = words.slice(0, count).join(naming.joiner)
    const old = known.find((name) => naming.normal(name) === naming.normal(text))
    const name = old ?? naming.entryName(text)
    const found = findInTable(search.known.options(spec, [...path, name]), words.slice(count), [...path, name], search)
    if (found && old !== undefined) return found
    fresh ??= found
  }
  return fresh
}

/** Builds the error text for an unknown key: the most similar key, and the valid keys at that level. */
export function describeUnknown(root: GroupOption, words: readonly string[], known: KnownEntries): string {
  let table = root.options
  let depth = 0
  const place: string[] = []
  for (; depth < words.length; depth++) {
    const spec: OptionSpec | undefined = Object.hasOwn(table, words[depth]!) ? table[words[depth]!] : undefined
    if (spec === undefined) break
    if (isScalar(spec)) return `${join(words.slice(0, depth + 1))} is a single value and has no nested keys`
    place.push(words[depth]!)
    if (spec.type !== 'group' && depth + 1 < words.length) place.push(words[++depth]!)
    table = spec.type === 'group' ? spec.options : known.options(spec, place)
  }
  if (depth >= words.length) return `is a section, not a value (keys of ${join(place)}: ${keysOf(table)})`
  const nearest = nearestKey(root, table, place, words[depth])
  const hint = syntaxHint(table, words[depth]!) ?? (nearest === null ? '' : `; did you mean ${nearest}?`)
  return `unknown key${hint} (keys of ${place.length === 0 ? 'the top level' : join(place)}: ${keysOf(table)})`
}

/**
 * Lists the keys of a configuration section, for error messages. Keys such as `tokenFile`, which read a secret from a
 * file, are left out.
 */
export function keysOf(table: OptionTable): string {
  return Object.keys(table)
    .filter((name) => !isSecretFile(table[name]!))
    .join(', ')
}

/** Returns a hint for an unknown key that looks like a YAML syntax mistake, such as `api.port` or `port:8091`. */
function syntaxHint(table: OptionTable, word: string): string | null {
  const [, name = '', separator] = /^(\w+)([.:=\s])/.exec(word) ?? []
  if (!Object.hasOwn(table, name)) return null
  if (separator === '.') return '; in a file, write the parts of a key as nested mappings, without dots'
  return `; write "${name}: value", with a space after the colon`
}

function nearestKey(root: GroupOption, table: OptionTable, place: Path, word: string | undefined): string | null {
  if (word === undefined) return null
  const normal = ENVIRONMENT.normal(word)
  // When suggesting a key, prefer the same name in another section to a similar name in this section.
  const named = (paths: Path[]) => paths.filter((path) => ENVIRONMENT.normal(path.at(-1)!) === normal)
  const below = named(listKeys(table, place))
  const own = below.find((path) => path.length === place.length + 1)
  if (own !== undefined || below.length === 1) return join(own ?? below[0]!)
  const sameName = named(listKeys(root.options))
  const above = sameName.find((path) => {
    const isSame = (part: string, index: number) => part === place[index] || part.startsWith('<')
    return path.length === place.length && path.slice(0, -1).every(isSame)
  })
  if (above !== undefined) return join([...place.slice(0, -1), above.at(-1)!])
  const sibling = nearest(word, Object.keys(table))
  if (sibling !== null) return join([...place, sibling])
  return sameName.length === 1 ? join(sameName[0]!) : null
}

function listKeys(table: OptionTable, path: Path = []): Path[] {
  return Object.entries(table).flatMap(([name, spec]) => {
    const own = [...path, name]
    if (spec.type === 'map') return [own, ...listKeys(spec.entries, [...own, `<${spec.entryName}>`])]
    return spec.type === 'group' ? [own, ...listKeys(spec.options, own)] : [own]
  })
}

export function join(path: Path): string {
  return path.join('.')
}
