import { existsSync } from 'node:fs'
import { isIPv6 } from 'node:net'
import { join, resolve, sep } from 'node:path'
import { BrokerError } from '../base/errors.ts'
import { parseEndpoint } from '../cluster/underlay/shell/addresses.ts'
import { checksPasswords } from './auth-providers.ts'
import { configObject, readConfigFile } from './config-file.ts'
import { checkRules } from './cross-validation.ts'
import { overriddenDataWarnings, realPathOf, withDefaultData } from './data-path.ts'
import { Layers, type Source } from './layers.ts'
import type { LoadedConfig } from './loaded-config.ts'
import { planMemory } from './memory-plan.ts'
import type { Environment } from './references.ts'
import { type Config, INPUT_ROOT, type ListenerConfig, WORKERS_MAX } from './schema.ts'
import { checkRuleList } from './schema-rules.ts'
import { splitSecrets } from './secret-list.ts'
import { findWarnings } from './warnings.ts'

export { exampleFile } from './example.ts'
export { jsonSchema } from './json-schema.ts'
export type { LoadedConfig } from './loaded-config.ts'
export { maskConfig, printConfig } from './print.ts'
export { planReload } from './reload.ts'
export type { Config, ListenerConfig } from './schema.ts'
export type { Source }

/** The inputs from which a configuration is loaded. */
export interface ConfigRequest {
  /** Path of a YAML file, or null for none. */
  file: string | null
  /**
   * Configuration objects passed by a program that embeds the broker. They override the configuration file, and later
   * objects override earlier ones.
   */
  objects?: readonly object[]
  /** `--set` arguments such as `a.b=c`. Later ones override earlier ones. */
  settings: readonly string[]
  environment: Environment
  machine: Machine
  /**
   * If set, only the configuration keys with these prefixes are resolved, and the checks for starting a node are
   * skipped. This lets CLI commands that only call a running node work without the environment variables and secret
   * files that other keys refer to.
   */
  only?: readonly string[] | undefined
}

/** Properties of the machine that some defaults depend on. */
export interface Machine {
  hostName: string
  memoryBytes: number
  /** Number of CPU cores available to this process. */
  cores: number
}

export interface InspectedConfig extends LoadedConfig {
  problems: string[]
  /**
   * False if the configuration file could not be parsed, or its `node.data` is invalid. The data directory in `config`
   * is then only a fallback, not the one that the user intended.
   */
  knowsDataDirectory: boolean
}

const PREFIX = 'FLOCKMQ_'
/**
 * The environment variable that names the configuration file, like the `--config` flag. It does not map to a
 * configuration key.
 */
export const CONFIG_FILE_VARIABLE = 'FLOCKMQ_CONFIG'
/** The environment variable that sets the API URL, like the `--api` flag. It does not map to a configuration key. */
export const API_URL_VARIABLE = 'FLOCKMQ_API_URL'

/**
 * Loads the configuration from the defaults, the file, the environment and `--set`, in increasing precedence. Throws
 * `CONFIG_INVALID` with one line per problem.
 */
export function loadConfig(request: ConfigRequest): LoadedConfig {
  const { problems, config, origins, hidden, emptyLimits, warnings } = inspectConfig(request)
  if (problems.length > 0) throw new BrokerError('CONFIG_INVALID', problems.join('\n'))
  return { config, origins, hidden, emptyLimits, warnings }
}

/**
 * Like {@link loadConfig}, but returns the problems instead of throwing. A key with an invalid value falls back to the
 * source with the next lower precedence.
 */
export function inspectConfig(request: ConfigRequest): InspectedConfig {
  const { environment, settings, only } = request
  const layers = new Layers(INPUT_ROOT, environment)
  const file = request.file === null ? null : readConfigFile(request.file)
  if (Array.isArray(file)) layers.reject(file)
  else if (file !== null) layers.addFile(file)
  for (const object of request.objects ?? []) layers.addFile(configObject(object))
  const namedData = layers.rawValue('node.data')
  addEnvironment(layers, withDefaultData(environment, namedData))
  for (const text of typesFirst(settings, (setting) => /^connectors\.[^.=]+\.type=/.test(setting)))
    layers.addSetting(text)
  const { values, origins, changed, hidden, emptyLimits, unresolved } = layers.build()
  const config = complete(values as unknown as Config, request.machine)
  applyMemoryPlan(config, request.machine, origins)
  const problems = layers.problems()
  for (const [key, problem] of unresolved) {
    if (only === undefined || only.some((prefix) => key.startsWith(prefix))) problems.push(problem)
  }
  const moved = keepUnexpandedDirectory(config, layers.rawValue('node.data'))
  const knowsDataDirectory = !Array.isArray(file) && !problems.some((problem) => problem.startsWith('node.data '))
  const result = { config, origins, hidden, emptyLimits, knowsDataDirectory }
  if (only !== undefined) return { ...result, warnings: [], problems }
  const ofRules = checkRuleList(config.rules, (path) => layers.where(path))
  problems.push(...ofRules.problems)
  const isIndependent = independentOf(problems)
  const warnings = [
    ...layers.warnings,
    ...moved,
    ...(origins.get('node.data') === 'env' ? overriddenDataWarnings(environment, namedData, config.node.data) : []),
    ...keepVerifiersFromSecret(config, layers, request.file),
    ...ofRules.warnings,
    ...findWarnings(config, withoutPlanned(changed, config, request.machine)).filter(isIndependent),
  ]
  return { ...result, warnings, problems: [...problems, ...checkRules(config).filter(isIndependent)] }
}

/**
 * One invalid configuration value can also fail the checks that compare several options. Returns a filter that hides
 * such follow-up errors: it rejects any message that names a configuration section already listed in `problems`.
 */
function independentOf(problems: readonly string[]): (message: string) => boolean {
  const sections = problems.map((problem) => /^\w*/.exec(problem)![0])
  if (sections.some((section) => !Object.hasOwn(INPUT_ROOT.options, section))) return () => false
  return (message) => !sections.some((section) => message.includes(`${section}.`))
}

/**
 * Keeps using a data directory that an earlier release created without expanding its path. With `node.data: ~/flock`,
 * those releases stored data under a directory literally named `~`. Switching to the empty expanded path would lose
 * every session. Returns a warning if the old directory is used.
 */
function keepUnexpandedDirectory({ node }: Config, written: unknown): string[] {
  if (typeof written !== 'string' || written === node.data) return []
  const literal = resolve(written)
  if (!existsSync(join(literal, 'flockmq.json')) || existsSync(join(node.data, 'flockmq.json'))) return []
  const expanded = node.data
  node.data = literal
  return [`node.data: using the existing data directory "${literal}"; stop the node and move it to "${expanded}"`]
}

/** Turns stored verifiers off if a copy of the data directory would contain the secret that protects them. Returns a warning then. */
function keepVerifiersFromSecret(config: Config, layers: Layers, configFile: string | null): string[] {
  const { node, cluster, plugins } = config
  if (!plugins.storeVerifiers || cluster.secret.length === 0 || !checksPasswords(config)) return []
  const directory = join(realPathOf(node.data), sep)
  const file = layers.filesOf('cluster.secret', configFile).find((each) => realPathOf(each).startsWith(directory))
  if (file === undefined) return []
  plugins.storeVerifiers = false
  return [
    `cluster.secret: password verifiers are not stored, so logins are slow after a restart: move "${file}" out of the data directory`,
  ]
}

/**
 * Reorders configuration settings so that those which set a connector's `type` come first. The type must be read first,
 * because it decides which other keys are valid.
 */
function typesFirst<Setting>(settings: readonly Setting[], isType: (setting: Setting) => boolean): Setting[] {
  return [...settings.filter(isType), ...settings.filter((setting) => !isType(setting))]
}

function addEnvironment(layers: Layers, environment: Environment): void {
  const variables = Object.entries(environment).sort(([a], [b]) => (a < b ? -1 : 1))
  for (const [name, text] of typesFirst(variables, ([key]) => /^FLOCKMQ_CONNECTORS_.+_TYPE$/i.test(key))) {
    if (text === undefined || !name.startsWith(PREFIX)) continue
    if (name === CONFIG_FILE_VARIABLE || name === API_URL_VARIABLE || isServiceLink(name, text)) continue
    layers.addVariable(name.slice(PREFIX.length), text, PREFIX)
  }
}

/**
 * Recognizes the variables that Kubernetes injects into each pod for every service in the namespace. A service named
 * `flockmq-api` yields `FLOCKMQ_API_PORT=tcp://10.0.0.1:8091`, which must not be read as configuration.
 */
function isServiceLink(name: string, text: string): boolean {
  if (/_SERVICE_(HOST|PORT(_\w+)?)$/.test(name)) return true
  return (
    /_PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?$/.test(name) &&
    (/_PORT_\d+_/.test(name) || /^\w+:\/\//.test(text))
  )
}

const DEFAULT_PORTS: Record<ListenerConfig['type'], number> = {
  tcp: 1883,
  tls: 8883,
  ws: 8083,
  wss: 8084,
  unix: 0,
  http: 8080,
  https: 8443,
}

/** Fills in the defaults that depend on the machine or on other options. */
function complete(config: Config, machine: Machine): Config {
  config.node.name ??= [...machine.hostName].slice(0, 64).join('')
  config.cluster.secret = config.cluster.secret.flatMap(splitSecrets)
  // A node that listens on all addresses and advertises an IPv6 one, such as its pod's, must be reachable there.
  const advertised = parseEndpoint(config.cluster.advertise ?? '', 1)?.host ?? ''
  const needsIpv6 = config.cluster.host === '0.0.0.0' && isIPv6(advertised) && !/^::ffff:/i.test(advertised)
  for (const address of [config.api, config.cluster, config.rpc, ...Object.values(config.mqtt.listeners)]) {
    if (needsIpv6 && address.host === '0.0.0.0') address.host = '::'
    // Remove the brackets from an IPv6 address that is written as in a URL, such as `[::1]`.
    address.host &&= address.host.replace(/^\[(.*:.*)\]$/, '$1')
  }
  config.rpc.host ??= config.cluster.host
  for (const listener of Object.values(config.mqtt.listeners)) {
    listener.port ??= DEFAULT_PORTS[listener.type]
    if (listener.type === 'ws' || listener.type === 'wss') listener.path ??= '/mqtt'
  }
  return config
}

/** Fills in the defaults that depend on the memory limit. */
function applyMemoryPlan({ node, mqtt, store }: Config, machine: Machine, origins: LoadedConfig['origins']): void {
  if ((node.workers as number | 'auto') === 'auto') {
    node.workers = node.roles.includes('mqtt') ? Math.min(WORKERS_MAX, planMemory(machine).workers) : 1
  }
  const plan = planMemory(machine, node.workers)
  for (const key of ['processBytesMax', 'heldBytesMax', 'passwordHashesMax'] as const) {
    mqtt.limits[key] ??= plan[key]
  }
  for (const key of ['cacheBytes', 'memtableBytes'] as const) {
    if ((origins.get(`store.${key}`) ?? 'default') === 'default') store[key] = plan[key]
  }
}

/** `config print` writes out the computed defaults, which must not count as changes of their keys. */
function withoutPlanned(changed: ReadonlySet<string>, config: Config, machine: Machine): ReadonlySet<string> {
  const plan = planMemory(machine, config.node.workers)
  const isPlanned: Record<string, boolean> = {
    'mqtt.limits.passwordHashesMax': config.mqtt.limits.passwordHashesMax === plan.passwordHashesMax,
    'store.cacheBytes': config.store.cacheBytes === plan.cacheBytes,
    'store.memtableBytes': config.store.memtableBytes === plan.memtableBytes,
  }
  return new Set([...changed].filter((key) => !isPlanned[key]))
}
