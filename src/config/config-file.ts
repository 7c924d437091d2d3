import { yaml } from '../base/io/libraries.ts'
import { describeFileError, readTextFileSync } from '../base/io/text-file.ts'
import { parseYaml } from '../base/io/yaml-document.ts'
import type { Path } from './keys.ts'
import { reviewRuleYaml } from './rule-yaml.ts'

/** A parsed configuration file. References such as `${NAME}` in its values are not expanded yet. */
export interface ConfigFile {
  content: unknown
  /** The places where YAML has probably altered a rule. */
  warnings?: string[]
  /** True if `${NAME}` references in the values must be left as they are instead of being expanded. */
  isLiteral?: true
  /** Returns where a key is written in the configuration file, such as `my.yml:12`. */
  where(path: Path): string
  /** Whether YAML read a value as a number whose text differs from what was written, such as `1.10` or `12e3`. */
  isRewrittenNumber(path: Path): boolean
}

export const FILE_BYTES_MAX = 64 * 1024 * 1024
const MOSQUITTO_LINE =
  /^(listener|port|bind_address|allow_anonymous|password_file|acl_file|persistence\w*|log_dest|pid_file|include_dir|per_listener_settings|connection|cafile|certfile|keyfile|plugin|log_type|max_\w+)[ \t]+[^\s:=]/m
const BIFROMQ_KEY = /^((cluster|mqttServer|mqttService|apiServer|rpc|stateStore)Config|authProviderFQN)[ \t]*:/m
/** Unicode noncharacters that temporarily replace the braces of `${NAME}` references while the YAML is parsed. */
const OPEN = '\uFDD0'
const CLOSE = '\uFDD1'

/** Wraps the configuration object passed to `startBroker`, so that it can be loaded like a configuration file. */
export function configObject(content: object): ConfigFile {
  return { content, isLiteral: true, where: () => 'startBroker', isRewrittenNumber: () => false }
}

/** Reads a YAML configuration file. Returns the problems instead if it cannot be read or parsed. */
export function readConfigFile(file: string): ConfigFile | string[] {
  let text: string
  try {
    text = readTextFileSync(file, FILE_BYTES_MAX)
  } catch (error) {
    return [`Cannot read the configuration file "${file}": ${describeFileError(error)}`]
  }
  const other = MOSQUITTO_LINE.test(text) ? 'mosquitto' : BIFROMQ_KEY.test(text) ? 'BifroMQ' : null
  if (other !== null) {
    const command = `flockmq import ${other.toLowerCase()} ${file} --out DIR`
    return [`${file}: this looks like a ${other} configuration; convert it with \`${command}\``]
  }
  return parseConfigText(text, file)
}

/** Parses YAML or JSON that may contain `${NAME}` references. `file` is the file name shown in error messages. */
export function parseConfigText(text: string, file: string): ConfigFile | string[] {
  const parsed = parseYaml(hideBraces(text), { merge: true })
  const { document, lineAt } = parsed
  const { problems, warnings } = reviewRuleYaml(parsed, document.get('rules', true), text)
  if (problems.length > 0) return problems.map(({ line, message }) => `${file}:${line}: not valid YAML: ${message}`)
  yaml().visit(document, {
    Scalar: (_key, node) => {
      const { value, source = '' } = node
      if (typeof value === 'string') node.value = value.replaceAll(OPEN, '{').replaceAll(CLOSE, '}')
      // Keep a number's digits as written in the YAML file: a secret or name would lose leading zeros, or precision, if
      // read as a number. `10.000` would become 10, although it may mean ten thousand.
      else if (typeof value === 'number' && /^(?:\d+|[1-9]\d{0,2}\.000)$/.test(source) && String(value) !== source)
        node.value = source
    },
  })
  let content: unknown
  try {
    content = document.toJS()
  } catch (error) {
    // Excessive expansion of YAML aliases is detected only when the document is converted to values, not when it is
    // parsed.
    return [`${file}: not valid YAML: ${(error as Error).message}`]
  }
  return {
    content,
    warnings: warnings.map(({ line, message }) => `rules (${file}:${line}): ${message}`),
    where(path) {
      const node = path.reduce<unknown>(childOf, document.contents)
      return yaml().isNode(node) && node.range ? `${file}:${lineAt(node.range[0])}` : file
    },
    isRewrittenNumber(path) {
      const node = path.reduce<unknown>(childOf, document.contents)
      return (yaml().isSeq(node) ? node.items : [node]).some((item) => {
        return yaml().isScalar(item) && typeof item.value === 'number' && String(item.value) !== item.source
      })
    },
  }
}

const indexes = new WeakMap<object, Map<unknown, unknown>>()

/** Looks up a key of a YAML node. The library scans a mapping for each lookup, which takes minutes for 100,000 tenants. */
function childOf(node: unknown, key: unknown): unknown {
  const { isMap, isScalar, isSeq } = yaml()
  if (!isMap(node)) return isSeq(node) ? node.get(key, true) : undefined
  return indexes
    .getOrInsertComputed(
      node,
      () => new Map(node.items.map((pair) => [isScalar(pair.key) ? pair.key.value : pair.key, pair.value])),
    )
    .get(key)
}

/**
 * Replaces the braces of `${NAME}` references with placeholder characters before the YAML is parsed. YAML reserves
 * braces, so an unquoted value such as `seeds: [${A}, ${B}]` would otherwise be a syntax error.
 */
export function hideBraces(text: string): string {
  const innermost = /\$\{([^{}\n'"]*)\}/g
  const hide = (input: string) => input.replaceAll(innermost, (_match, inner: string) => `$${OPEN}${inner}${CLOSE}`)
  // `hide` replaces only the braces of the innermost `${...}` references. Calling it twice handles one level of
  // nesting, as in `${A:-${B}}`. A value with deeper nesting must be quoted in the YAML file.
  return hide(hide(text))
}
