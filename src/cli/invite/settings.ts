/** Derives the configuration of an invited node from this node's, with all variables and secret files resolved. */
import { basename, resolve } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { isLoopback } from '../../base/net/loopback.ts'
import { isMapping } from '../../base/options/mapping.ts'
import { entryOptions, isKeyword, isSecret, type OptionSpec, type OptionTable } from '../../base/options/option.ts'
import { isWildcard } from '../../cluster/underlay/shell/addresses.ts'
import { usageError } from '../../command/exit.ts'
import { type LoadedConfig, maskConfig } from '../../config/index.ts'
import { EMPTY_LIMIT } from '../../config/layers.ts'
import { SCHEMA } from '../../config/schema.ts'
import { literal } from '../init/config-text.ts'
import { type Attachments, readNamedFile, withoutPrivateKeys } from './attachments.ts'
import { pathInDirectory } from './invitation.ts'

type Values = Record<string, unknown>

interface Setting {
  key: string
  name: string
  spec: OptionSpec
  value: unknown
  /** The section that holds the setting. */
  section: Values
}

export interface Derivation {
  /** The values that the new node gets instead of this node's, by dotted key. */
  replaced: ReadonlyMap<string, unknown>
  /** What to add to each port for a node on this machine. Null for another machine. */
  portOffset: number | null
  attachments: Attachments
}

/** The settings that describe one machine. The new node gets them only from `--set`. */
const OF_MACHINE = /^(node\.(zone|tags|workers)|(cluster|rpc)\.advertise\w*)$/
/** The settings that describe one node or its first start. */
const OF_NODE = /^(node\.(name|data)|cluster\.(seeds|expect)|store\.acceptLoss)$/
const HOST = /^(api|cluster|rpc|mqtt\.listeners\..+)\.host$/
const PORT = /^((api|cluster|rpc|mqtt\.listeners\..+)\.port|node\.workerPortsFrom)$/
/** Of the options that are paths, these name modules. */
const MODULE = /^(plugins\.\w+|mqtt\.listeners\..+\.auth)$/

export function deriveSettings(
  { config, origins, hidden, emptyLimits }: LoadedConfig,
  { replaced, portOffset, attachments }: Derivation,
): { settings: Values; warnings: string[] } {
  const warnings = new Set<string>()
  const problems = Array.from(emptyLimits ?? [], (key) => `${key}: ${EMPTY_LIMIT}`)

  function derive(setting: Setting): Values {
    const { key, name, value, section } = setting
    const origin = origins.get(key) ?? 'default'
    if (replaced.has(key)) return { [name]: replaced.get(key) }
    if (OF_NODE.test(key)) return {}
    if (origin === '--set') return copy(setting)
    if (PORT.test(key) && portOffset !== null && typeof value === 'number' && value !== 0 && section.type !== 'unix') {
      if (value + portOffset > 65_535) problems.push(`${key}: ${value} plus the offset of --local is above 65535`)
      return { [name]: value + portOffset }
    }
    if (origin === 'default') return {}
    if (OF_MACHINE.test(key)) {
      warnings.add(`${key} describes this machine, and is not copied: the new node gets it from --set`)
      return {}
    }
    if (HOST.test(key) && portOffset === null && !isLoopback(String(value)) && !isWildcard(String(value))) {
      // A wildcard in its place could expose a listener that is meant for a private network.
      problems.push(`${key}: ${value} is an address of this machine; pass the new node's with --set ${key}=ADDRESS`)
    }
    return copy(setting)
  }

  function copy(setting: Setting): Values {
    const { key, name, spec, value } = setting
    const secretFile = (text: string) => attachments.add(key.replaceAll('.', '-'), `${text}\n`)
    if ('path' in spec) return { [name]: mapTexts(value, (path) => copyPath(setting, path)) }
    if (!hidden.has(key)) return { [name]: mapTexts(value, literal) }
    // A value from a file stays in one, so that the new node masks it too.
    if (isSecret(spec)) return { [`${name}File`]: secretFile([value].flat().join('\n')) }
    return { [name]: mapTexts(value, (text) => `\${file:${secretFile(text)}}`) }
  }

  function copyPath({ key, name, spec, section }: Setting, path: string): string {
    if (spec.type === 'string' && isKeyword(spec, path)) return path
    if (MODULE.test(key)) {
      const module = path.startsWith('.') ? resolve(path) : path
      if (portOffset === null) warnings.add(`${key}: modules are not copied; install ${module} on the new machine`)
      return literal(module)
    }
    if (spec === SCHEMA.mqtt.options.listeners.entries.path) {
      const isTaken = section.type === 'unix' && portOffset !== null
      return isTaken ? pathInDirectory(basename(path).replaceAll(/^\W|[^\w.-]/g, '_')) : literal(path)
    }
    const content = readNamedFile(key, path)
    if (key !== 'rpc.tls.ca') warnings.add(`the new node gets a copy of "${path}": make later changes on every node`)
    return attachments.add(path, name === 'key' ? content : withoutPrivateKeys(content))
  }

  const settings = mapSettings(SCHEMA, config, '', derive)
  if (problems.length > 0) throw usageError(problems.join('\n'))
  return { settings, warnings: [...warnings] }
}

/**
 * Returns the keys in which the running node differs from the loaded configuration, other than by `--set`. That happens
 * if it was started with other variables or flags, or its file has changed. Secrets are masked, so only their presence counts.
 */
export function differingKeys(loaded: LoadedConfig, running: { config: object; sources: Values }): string[] {
  const [ours, theirs] = [maskConfig(loaded).config, running.config as Values].map((config) => {
    const values = new Map<string, unknown>()
    mapSettings(SCHEMA, config, '', ({ key, value }) => {
      values.set(key, value)
      return {}
    })
    return values
  })
  return [...new Set([...ours!.keys(), ...theirs!.keys()])].filter((key) => {
    const [origin, source] = [loaded.origins.get(key) ?? 'default', running.sources[key] ?? 'default']
    // After a restore, this key remains in a service's environment, where it has no effect.
    if (key === 'node.awaitRestore') return false
    if (origin === '--set' || source === 'log-level' || OF_NODE.test(key) || OF_MACHINE.test(key)) return false
    return (origin !== 'default' || source !== 'default') && !isDeepStrictEqual(ours!.get(key), theirs!.get(key))
  })
}

/** Rebuilds a configuration from what `map` returns for each setting. Empty sections are left out. */
function mapSettings(table: OptionTable, section: Values, prefix: string, map: (setting: Setting) => Values): Values {
  const result: Values = {}
  for (const [name, spec] of Object.entries(table)) {
    const [key, value] = [prefix + name, section[name]]
    if (value === undefined) continue
    let nested: object = {}
    if (spec.type === 'group') nested = mapSettings(spec.options, value as Values, `${key}.`, map)
    else if (spec.type === 'map' || (spec.type === 'records' && !spec.verbatim)) {
      const entries = Object.entries(value as Record<string, Values>).map(([id, entry]) => {
        // The files of a disabled listener need not exist.
        const used = key === 'mqtt.listeners' && !entry.enabled ? { enabled: false } : entry
        return [id, mapSettings(entryOptions(spec, entry.type), used, `${key}.${id}.`, map)] as const
      })
      nested = spec.type === 'map' ? Object.fromEntries(entries) : entries.map(([, entry]) => entry)
    } else Object.assign(result, map({ key, name, spec, value, section }))
    if (Object.keys(nested).length > 0) result[name] = nested
  }
  return result
}

function mapTexts(value: unknown, map: (text: string) => string): unknown {
  if (typeof value === 'string') return map(value)
  if (Array.isArray(value)) return value.map((item) => mapTexts(item, map))
  if (!isMapping(value)) return value
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, mapTexts(item, map)]))
}
