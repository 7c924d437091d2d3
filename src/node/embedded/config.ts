import { homedir, hostname } from 'node:os'
import { BrokerError } from '../../base/errors.ts'
import { isMapping } from '../../base/options/mapping.ts'
import { type LoadedConfig, loadConfig } from '../../config/index.ts'
import { cores } from '../../process/cgroup.ts'
import { memoryBytes } from '../../process/memory-limits.ts'
import type { BrokerConfig } from './types.ts'

export interface EmbeddedConfig extends LoadedConfig {
  /**
   * The plugins that the embedding application passed as objects or functions. `config.plugins` can hold only names, so
   * each plugin is replaced there by a generated name, which is its key in this map.
   */
  plugins: ReadonlyMap<string, unknown>
  /** True if the application that embeds the broker configured no data directory. */
  isTemporary: boolean
}

const SINGLE_PLUGINS = ['auth', 'settings', 'throttle', 'balancer', 'splitPoints', 'userProperties']
const PLUGIN_LISTS = ['events', 'subBrokers']

/** Validates the argument of `startBroker` and fills in the defaults. Throws CONFIG_INVALID with a line per problem. */
export function loadEmbeddedConfig(given: BrokerConfig): EmbeddedConfig {
  if (!isMapping(given as unknown)) {
    const example = '{ mqtt: { listeners: { tcp: { port: 1883 } } } }'
    throw new BrokerError('CONFIG_INVALID', `The configuration must be an object, such as ${example}`)
  }
  const plugins = new Map<string, unknown>()
  const isTemporary = (given.node?.data ?? null) === null
  const loaded = loadConfig({
    file: null,
    objects: [defaultsFor(given, isTemporary), { ...given, plugins: withPluginNames(given.plugins, plugins) }],
    settings: [],
    environment: { HOME: homedir() },
    machine: { hostName: hostname(), memoryBytes: memoryBytes(), cores: cores() },
  })
  const { node, mqtt } = loaded.config
  if (!node.roles.includes('mqtt')) {
    throw new BrokerError('CONFIG_INVALID', 'node.roles: must include mqtt in an embedded broker')
  }
  if (!Object.values(mqtt.listeners).some(({ enabled }) => enabled)) {
    throw new BrokerError('CONFIG_INVALID', 'mqtt.listeners: an embedded broker needs at least one enabled listener')
  }
  if (node.workers > 1 && plugins.size > 0) {
    const names = [...plugins.keys()].join(', ')
    throw new BrokerError(
      'CONFIG_INVALID',
      `node.workers: must be 1 with plugins that are passed as objects (${names}); to use more workers, give each plugin as a module path or package name`,
    )
  }
  return { ...loaded, plugins, isTemporary }
}

/**
 * Returns the defaults of an embedded broker that differ from those of `flockmq start`:
 * - It listens on free ports, to avoid conflicts.
 * - It handles TLS in this process.
 * - A temporary broker without workers keeps its data in memory, so that it leaves no files behind.
 */
function defaultsFor(given: BrokerConfig, isTemporary: boolean): BrokerConfig {
  const hasWebSocket = given.mqtt?.listeners?.ws !== undefined
  return {
    mqtt: {
      listeners: { tcp: { port: 0 }, ws: hasWebSocket ? { port: 0 } : { enabled: false } },
    },
    api: { port: 0 },
    cluster: { port: 0 },
    rpc: { port: 0 },
    store: isTemporary && Number(given.node?.workers ?? 1) === 1 ? { engine: 'memory' } : {},
    log: { level: 'warn' },
  }
}

/**
 * Replaces each plugin object in the `plugins` configuration section with a placeholder name, such as
 * `plugins.events[0]`. The objects are stored in `objects` under those names. The section can then be validated as if
 * it came from a configuration file.
 */
function withPluginNames(section: unknown, objects: Map<string, unknown>): unknown {
  if (!isMapping(section)) return section
  const nameOf = (name: string, plugin: unknown) => {
    if (!isMapping(plugin) && typeof plugin !== 'function') return plugin
    objects.set(name, plugin)
    return name
  }
  const named = { ...section }
  for (const key of SINGLE_PLUGINS) named[key] = nameOf(`plugins.${key}`, section[key])
  for (const key of PLUGIN_LISTS) {
    if (section[key] === undefined || section[key] === null) continue
    named[key] = [section[key]].flat().map((plugin, index) => nameOf(`plugins.${key}[${index}]`, plugin))
  }
  return named
}
