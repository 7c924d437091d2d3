import { isDeepStrictEqual } from 'node:util'
import { withoutValue } from '../base/io/yaml-document.ts'
import { isMapping } from '../base/options/mapping.ts'
import {
  entryOptions,
  type GroupOption,
  isSecret,
  type MapOption,
  type OptionSpec,
  type OptionTable,
  type RecordsOption,
  type ScalarOption,
} from '../base/options/option.ts'
import type { OptionScalar } from '../base/options/option-value.ts'
import type { ConfigFile } from './config-file.ts'
import {
  DOTTED,
  describeUnknown,
  ENVIRONMENT,
  findOption,
  isScalar,
  join,
  type KnownEntries,
  keysOf,
  type Path,
} from './keys.ts'
import { type Environment, expandReferences } from './references.ts'
import { isSecretFile } from './secrets.ts'
import { type ReadValue, readSecretValue, readValue } from './values.ts'
import { expandVerbatim } from './verbatim.ts'

/** The source of a configuration value, listed in increasing precedence. */
export type Source = 'default' | 'file' | 'env' | '--set'

interface Origin {
  source: Source
  /** Where the configuration value was written, for error messages, such as `my.yml:12`. */
  place: string
}

export const EMPTY_LIMIT =
  'an empty value means the default, which may be lower than intended: write a value, or remove the key'

/** Only this many unknown keys get a suggestion and the list of valid keys, because each searches the whole schema. */
const EXPLAINED_KEYS_MAX = 100

interface Given extends Origin {
  /**
   * The configuration key as the user wrote it: for example `api.tokenFile` for an `api.token` that is read from a
   * file.
   */
  written: string
  raw: unknown
  /** The path that a key such as `api.tokenFile` names. */
  file: string | null
  /**
   * Reads the value of a configuration key. It is called only for the source with the highest precedence, so that an
   * overridden variable or secret file need not exist.
   */
  read(): ReadValue
}

/** The merged configuration that {@link Layers.build} produces. Keys are dotted paths, such as `api.port`. */
export interface Built {
  values: Record<string, unknown>
  origins: Map<string, Source>
  /** The configuration keys whose value differs from their default. */
  changed: Set<string>
  /**
   * Configuration keys that are not declared as secrets, but whose value was read from a separate file and so must not
   * be printed.
   */
  hidden: Set<string>
  emptyLimits: Set<string>
  /**
   * The errors from reading environment variables and secret files, by the configuration key that needed them. Each
   * affected key gets its default value.
   */
  unresolved: Map<string, string>
}

/**
 * Merges the configuration sources. Add them in increasing precedence. Errors are collected in {@link problems}, so
 * that the user sees all of them in one run.
 */
export class Layers {
  readonly warnings: string[] = []
  /** The limits on stored data whose key is in the file without a value. The default may be lower than what was meant. */
  readonly #emptyLimits = new Set<string>()
  readonly #problems: string[] = []
  #unknownKeys = 0
  /** For each "unknown key" error from the environment, the name of the variable that caused it. */
  readonly #unknownVariables = new Map<string, string>()
  /** The environment variables that configuration values refer to with `${...}`. */
  readonly #referenced = new Set<string>()
  readonly #root: GroupOption
  readonly #environment: Environment
  readonly #given = new Map<string, Given>()
  /** The `verbatim` lists, each with the file that it is from. */
  readonly #verbatim = new Map<string, { list: unknown[]; file: ConfigFile }>()
  /**
   * For each configuration section with user-named entries, such as `mqtt.listeners`, the names that the user has
   * defined.
   */
  readonly #entries = new Map<string, Set<string>>()
  readonly #known: KnownEntries = {
    names: (path) => this.#names(this.#mapAt(path), path),
    options: (spec, path) => entryOptions(spec, this.#typeOf(path)),
  }

  /**
   * @param root the configuration schema, in which each secret option, such as `token`, also has a variant such as
   * `tokenFile`
   */
  constructor(root: GroupOption, environment: Environment) {
    this.#root = root
    this.#environment = environment
  }

  /**
   * Returns all configuration errors. An unknown `FLOCKMQ_` environment variable is not an error if a configuration
   * value uses it as `${...}`.
   */
  problems(): string[] {
    return this.#problems.filter((problem) => !this.#referenced.has(this.#unknownVariables.get(problem) ?? ''))
  }

  /** Records the errors of a configuration source that could not be read. */
  reject(problems: readonly string[]): void {
    this.#problems.push(...problems)
  }

  /** Returns a key's value from the source with the highest precedence, as it was written, before any expansion. */
  rawValue(key: string): unknown {
    return this.#given.get(key)?.raw
  }

  /** Returns the files that contain the value of a key, which must have been resolved without an error. */
  filesOf(key: string, configFile: string | null): string[] {
    const given = this.#given.get(key)
    if (given === undefined) return []
    if (given.file !== null) return [given.file]
    return textsOf(given.raw).flatMap((text) => {
      const { files, variables } = expandReferences(text, this.#environment)
      const isLiteral = files.length + variables.length === 0
      return isLiteral && given.source === 'file' && configFile !== null ? [configFile] : files
    })
  }

  /** Returns where a part of a top-level `verbatim` list is written, or else the nearest part that contains it. */
  where(path: Path): string {
    const { file } = this.#verbatim.get(path[0]!)!
    const places = path.map((_, depth) => file.where(path.slice(0, depth + 1)))
    return places.findLast((place) => /:\d+$/.test(place)) ?? places[0]!
  }

  /** Adds the values of a YAML file. */
  addFile(file: ConfigFile): void {
    this.#walkGroup(this.#root, file.content, [], file)
  }

  /** Adds one `--set` argument, such as `a.b=c`. */
  addSetting(text: string): void {
    const equals = text.indexOf('=')
    if (equals <= 0) {
      // The `--set` argument is malformed and may contain a secret. So the error message quotes only its key, and only
      // if the key is a known one.
      const key = /^[\w.-]*/.exec(text)![0]
      const shown = Object.hasOwn(this.#root.options, key.split('.')[0]!) ? ` ${key}` : ''
      this.#problems.push(`--set${shown}: must be KEY=VALUE, such as --set api.port=8091`)
      return
    }
    const key = text.slice(0, equals)
    const words = key.split('.')
    const found = findOption(this.#root.options, words, DOTTED, this.#known)
    if (!found) this.#problems.push(`${withoutValue(key)} (--set): ${this.#describeUnknown(words)}`)
    else this.#assign(found.path, found.spec, text.slice(equals + 1), { source: '--set', place: '--set' })
  }

  /** Adds one environment variable as a configuration source. `name` is its name without the `FLOCKMQ_` prefix. */
  addVariable(name: string, text: string, prefix: string): void {
    const words = name.split('_')
    const found = findOption(this.#root.options, words, ENVIRONMENT, this.#known)
    const place = `environment ${prefix}${name}`
    if (found) {
      // A randomly generated secret may contain `${` by chance. So variable references in a secret are expanded only if
      // the whole value is one `${...}` reference.
      const isLiteral = isSecret(found.spec) && !/^\$\{[A-Za-z_]\w*(:?[-?].*|:.+)?\}$/.test(text)
      const raw = isLiteral ? escapeReferences(text) : text
      const known = this.#problems.length
      this.#assign(found.path, found.spec, raw, { source: 'env', place })
      // No variable can set a part of a `verbatim` list, so such a name is free for references, like an unknown one.
      const top = this.#root.options[found.path[0]!]
      if (top?.type === 'records' && top.verbatim)
        for (const problem of this.#problems.slice(known)) this.#unknownVariables.set(problem, prefix + name)
    } else {
      const dotted = words.map((word) => word.toLowerCase())
      const problem = `${join(dotted)} (${place}): ${this.#describeUnknown(dotted)}`
      this.#problems.push(problem)
      this.#unknownVariables.set(problem, prefix + name)
    }
  }

  /** Builds the final configuration from the added sources: reads the secret files and fills in the defaults. */
  build(): Built {
    const built: Built = {
      values: {},
      origins: new Map(),
      changed: new Set(),
      hidden: new Set(),
      emptyLimits: this.#emptyLimits.difference(this.#given),
      unresolved: new Map(),
    }
    built.values = this.#buildTable(this.#root.options, [], {}, built)
    return built
  }

  #describeUnknown(path: Path): string {
    return ++this.#unknownKeys > EXPLAINED_KEYS_MAX ? 'unknown key' : describeUnknown(this.#root, path, this.#known)
  }

  #walkGroup(group: GroupOption, content: unknown, path: Path, file: ConfigFile): void {
    if (content === null || content === undefined) return
    if (!isMapping(content)) {
      const name = path.length === 0 ? 'the file' : join(path)
      const format =
        !file.isLiteral && (path.length === 0 || typeof content === 'string') ? ' (in YAML, as "key: value")' : ''
      this.#problems.push(
        `${name} (${file.where(path)}): must be a mapping with these keys: ${keysOf(group.options)}${format}`,
      )
      return
    }
    for (const [name, value] of Object.entries(content)) {
      const own = [...path, name]
      const spec = Object.hasOwn(group.options, name) ? group.options[name] : undefined
      if (spec) this.#walkOption(spec, value, own, file)
      else {
        const shown = join([...path, withoutValue(name)])
        this.#problems.push(`${shown} (${file.where(own)}): ${this.#describeUnknown(own)}`)
      }
    }
  }

  #walkOption(spec: OptionSpec, value: unknown, path: Path, file: ConfigFile): void {
    if (value === null && spec.type === 'integer' && spec.retains) {
      this.#emptyLimits.add(join(path))
      this.warnings.push(`${join(path)} (${file.where(path)}): ${EMPTY_LIMIT}`)
    }
    if (value === null || value === undefined) return
    if (spec.type === 'group') this.#walkGroup(spec, value, path, file)
    else if (isScalar(spec)) {
      const place = file.where(path)
      if (isTextual(spec) && file.isRewrittenNumber(path)) {
        this.warnings.push(
          `${join(path)} (${place}): YAML reads this as a number, which changes its text; put it in quotes`,
        )
      }
      this.#assign(path, spec, file.isLiteral ? escapeReferences(value) : value, { source: 'file', place })
    } else if (spec.type === 'records') this.#walkRecords(spec, value, path, file)
    else if (!isMapping(value)) {
      this.#problems.push(
        `${join(path)} (${file.where(path)}): must be a mapping from ${spec.entryName} names to their options`,
      )
    } else {
      for (const [name, entry] of Object.entries(value)) {
        const own = [...path, name]
        if (!this.#checkName(name, own, file.where(own))) continue
        this.#entriesOf(path).add(name)
        this.#walkEntry(spec, entry, own, file)
      }
    }
  }

  /**
   * Reads a list from the configuration file, and registers each item with its index as the key. A `--set` argument can
   * then override a single item, as in `out.0.filter`.
   */
  #walkRecords(spec: RecordsOption, value: unknown, path: Path, file: ConfigFile): void {
    if (!Array.isArray(value) || value.length > spec.max) {
      const allowed = `a list of at most ${spec.max} mappings with these keys: ${keysOf(spec.entries)}`
      this.#problems.push(`${join(path)} (${file.where(path)}): must be ${allowed}`)
      return
    }
    if (spec.verbatim) {
      for (const warning of file.warnings ?? []) this.warnings.push(warning)
      return void this.#verbatim.set(join(path), { list: value, file })
    }
    for (const [index, entry] of value.entries()) {
      this.#entriesOf(path).add(String(index))
      this.#walkEntry(spec, entry, [...path, String(index)], file)
    }
  }

  #walkEntry(spec: MapOption | RecordsOption, entry: unknown, path: Path, file: ConfigFile): void {
    let content = entry
    if (spec.type === 'map' && spec.variants !== undefined && isMapping(entry)) {
      // Read the `type` key of this configuration entry first, because it decides which other keys are allowed. If it
      // is missing or invalid, the other keys cannot be checked, so skip them.
      const { type, ...rest } = entry
      this.#walkOption(spec.entries.type!, type, [...path, 'type'], file)
      if (this.#typeOf(path) === null) return
      content = rest
    }
    this.#walkGroup({ type: 'group', sentence: '', options: this.#known.options(spec, path) }, content, path, file)
  }

  /**
   * Returns the `type` option of the configuration section at `path`, such as a connector's type. Returns null if no
   * valid type is configured.
   */
  #typeOf(path: Path): OptionScalar {
    const result = this.#given.get(join([...path, 'type']))?.read()
    return result?.kind === 'value' ? result.value : null
  }

  #assign(path: Path, spec: ScalarOption, raw: unknown, origin: Origin): void {
    const written = join(path)
    for (const [, name] of textsOf(raw)
      .join()
      .matchAll(/\$\{(\w+)/g))
      this.#referenced.add(name!)
    const result = readValue(spec, raw, this.#environment)
    if (result.kind === 'absent') return
    if (result.kind === 'invalid') {
      this.#problems.push(`${written} (${origin.place}): ${result.problem}`)
      return
    }
    for (let depth = 1; depth < path.length; depth++) {
      const map = this.#mapAt(path.slice(0, depth))
      if (!map) continue
      if (map.type === 'records' && map.verbatim) {
        this.#problems.push(
          `${written} (${origin.place}): a ${map.entryName} can be set only in the configuration file`,
        )
        return
      }
      if (!this.#checkName(path[depth]!, path, origin.place)) return
      if (map.type === 'records' && !(/^(0|[1-9]\d*)$/.test(path[depth]!) && Number(path[depth]) < map.max)) {
        this.#problems.push(
          `${written} (${origin.place}): a ${map.entryName} is named by its index, from 0 to ${map.max - 1}`,
        )
        return
      }
      this.#entriesOf(path.slice(0, depth)).add(path[depth]!)
    }
    if (result.kind === 'value' && result.warning) this.warnings.push(`${written} (${origin.place}): ${result.warning}`)
    if (this.#looksLikeVariable(spec, raw)) {
      this.warnings.push(`${written} (${origin.place}): $NAME is not expanded and is used literally; write \${NAME}`)
    }
    const target = isSecretFile(spec) ? [...path.slice(0, -1), spec.secretName] : path
    const key = join(target)
    const other = this.#given.get(key)
    if (other?.source === origin.source && other.written !== written) {
      this.#problems.push(
        `${written} (${origin.place}): ${other.written} is set too (${other.place}); set only one of them`,
      )
    }
    const read = () => {
      if (target === path || result.kind !== 'value') return result
      return readSecretValue(this.#specAt(target) as ScalarOption, result.value as string)
    }
    const file = target !== path && result.kind === 'value' ? (result.value as string) : null
    this.#given.set(key, { ...origin, written, raw, file, read })
  }

  /**
   * Detects a variable reference without braces, such as `$HOME/data` or `token: $ADMIN_TOKEN`, but not `$SYS` or a
   * password hash.
   */
  #looksLikeVariable(spec: ScalarOption, raw: unknown): boolean {
    return textsOf(raw).some((text) => {
      const name = /^\$([A-Z_][A-Z\d_]*)(?:$|[/:])/.exec(text)?.[1]
      return name !== undefined && (isSecret(spec) || Object.hasOwn(this.#environment, name))
    })
  }

  #checkName(name: string, path: Path, place: string): boolean {
    if (name.includes('${')) {
      this.#problems.push(`${join(path)} (${place}): variables are expanded only in values, not in names`)
      return false
    }
    const good = /^[^\p{Cc}/#+]{1,128}$/u.test(name) && name !== '__proto__'
    if (!good) {
      this.#problems.push(
        `${join(path)} (${place}): the name ${JSON.stringify(name)} is not allowed; must be 1 to 128 characters without /, #, + and control characters`,
      )
    }
    return good
  }

  #mapAt(path: Path): MapOption | RecordsOption | null {
    const spec = this.#specAt(path)
    return spec?.type === 'map' || spec?.type === 'records' ? spec : null
  }

  #specAt(path: Path): OptionSpec | null {
    let table = this.#root.options
    for (let depth = 0; depth < path.length; depth++) {
      const spec = Object.hasOwn(table, path[depth]!) ? table[path[depth]!]! : null
      if (depth === path.length - 1) return spec
      if (spec === null || isScalar(spec)) return null
      if (spec.type !== 'group') depth++
      table = spec.type === 'group' ? spec.options : this.#known.options(spec, path.slice(0, depth + 1))
    }
    return null
  }

  #entriesOf(path: Path): Set<string> {
    const key = join(path)
    return this.#entries.getOrInsert(key, new Set())
  }

  #names(map: MapOption | RecordsOption | null, path: Path): string[] {
    return [...new Set([...Object.keys(map?.type === 'map' ? map.default : {}), ...this.#entriesOf(path)])]
  }

  #buildTable(
    table: OptionTable,
    path: Path,
    defaults: { readonly [option: string]: unknown },
    built: Built,
  ): Record<string, unknown> {
    const result: Record<string, unknown> = {}
    for (const [name, spec] of Object.entries(table)) {
      if (isSecretFile(spec as OptionSpec)) continue
      const own = [...path, name]
      const given = Object.hasOwn(defaults, name) ? defaults[name] : undefined
      if (spec.type === 'group') {
        result[name] = this.#buildTable(spec.options, own, isMapping(given) ? given : {}, built)
      } else if (spec.type === 'map') {
        result[name] = this.#buildMap(spec, own, built)
      } else if (spec.type === 'records' && spec.verbatim) {
        result[name] = this.#buildVerbatim(spec, own, built)
      } else if (spec.type === 'records') {
        const indexes = this.#names(spec, own).sort((a, b) => Number(a) - Number(b))
        result[name] = indexes.map((index) => this.#buildTable(spec.entries, [...own, index], {}, built))
      } else {
        const key = join(own)
        const fallback = given ?? spec.default
        built.origins.set(key, 'default')
        result[name] = this.#chosen(key, built) ?? fallback
        if (!isDeepStrictEqual(result[name], fallback)) built.changed.add(key)
      }
    }
    return result
  }

  #buildVerbatim(spec: RecordsOption, path: Path, built: Built): unknown[] {
    const given = this.#verbatim.get(join(path))
    if (given === undefined) return []
    built.origins.set(join(path), 'file')
    if (given.file.isLiteral) return given.list
    const { list, variables, problems } = expandVerbatim(spec, given.list, this.#environment)
    for (const name of variables) this.#referenced.add(name)
    for (const { at, problem } of problems) {
      const own = [...path, ...at]
      built.unresolved.set(join(own), `${join(own)} (${this.where(own)}): ${problem}`)
    }
    return problems.length > 0 ? [] : list
  }

  #buildMap(spec: MapOption, path: Path, built: Built): Record<string, unknown> {
    const result: Record<string, unknown> = {}
    for (const name of this.#names(spec, path)) {
      const own = [...path, name]
      if (!spec.sparse) {
        const defaults = Object.hasOwn(spec.default, name) ? spec.default[name]! : {}
        result[name] = this.#buildTable(this.#known.options(spec, own), own, defaults, built)
        continue
      }
      const entry: Record<string, unknown> = {}
      for (const option of Object.keys(spec.entries)) {
        const value = this.#chosen(join([...own, option]), built)
        if (value !== null) entry[option] = value
      }
      result[name] = entry
    }
    return result
  }

  /** Returns a key's value from the source with the highest precedence; null if there is none or it cannot be read. */
  #chosen(key: string, built: Built): OptionScalar {
    const given = this.#given.get(key)
    if (given === undefined) return null
    const result = given.read()
    if (result.kind === 'value') {
      built.origins.set(key, given.source)
      if (result.hidden) built.hidden.add(key)
      return result.value
    }
    if (result.kind !== 'absent') built.unresolved.set(key, `${given.written} (${given.place}): ${result.problem}`)
    return null
  }
}

/** Escapes `${` in a text, or in the texts of a list or mapping, so that it is not expanded. */
function escapeReferences(raw: unknown): unknown {
  const escapeOne = (item: unknown) => (typeof item === 'string' ? item.replaceAll('${', () => '$${') : item)
  if (isMapping(raw)) return Object.fromEntries(Object.entries(raw).map(([name, item]) => [name, escapeOne(item)]))
  return Array.isArray(raw) ? raw.map(escapeOne) : escapeOne(raw)
}

function textsOf(raw: unknown): string[] {
  return (isMapping(raw) ? Object.values(raw) : [raw].flat()).filter((item) => typeof item === 'string')
}

function isTextual({ type }: ScalarOption): boolean {
  return type === 'string' || type === 'secret' || type === 'list'
}
