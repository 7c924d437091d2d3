import { hostname } from 'node:os'
import { resolve } from 'node:path'
import { BrokerError } from '../base/errors.ts'
import {
  API_URL_VARIABLE,
  CONFIG_FILE_VARIABLE,
  type ConfigRequest,
  inspectConfig,
  type LoadedConfig,
  loadConfig,
} from '../config/index.ts'
import { expandHome, readSecretFile, UnresolvedReference } from '../config/references.ts'
import { cores } from '../process/cgroup.ts'
import type { ConfigSource, Launch } from '../process/context.ts'
import { memoryBytes } from '../process/memory-limits.ts'
import type { FlagsOf } from './commander.ts'
import type { withConfig } from './common-options.ts'
import { CommandError, EXIT } from './exit.ts'

/** The flags that select and override the configuration. Only some commands have these shorthands for `--set`. */
export interface ConfigFlags extends FlagsOf<typeof withConfig> {
  acceptLoss?: boolean
  seed?: string[]
}

/** Returns the API URL from `FLOCKMQ_API_URL`, or null if it is not set. */
export function apiUrlOfEnvironment(): string | null {
  return process.env[API_URL_VARIABLE] || null
}

/**
 * Returns the API token from FLOCKMQ_API_TOKEN or FLOCKMQ_API_TOKEN_FILE, for a command that selects its node by URL.
 * The same variables configure a node's own token.
 */
export function apiTokenOfEnvironment(): string | null {
  const { FLOCKMQ_API_TOKEN: token, FLOCKMQ_API_TOKEN_FILE: file } = process.env
  if (token && file) throw new CommandError(EXIT.usage, 'Set only one of FLOCKMQ_API_TOKEN and FLOCKMQ_API_TOKEN_FILE')
  if (!file) return token || null
  return resolving('FLOCKMQ_API_TOKEN_FILE', () => readSecretFile(expandHome(file, process.env)))
}

/**
 * Loads the configuration from the command line, the environment and the file.
 * @param only see {@link ConfigRequest.only}
 */
export function loadFlags(flags: ConfigFlags, only?: readonly string[]): LoadedConfig {
  try {
    return loadConfig({ ...requestOf(flags), only })
  } catch (error) {
    if (!(error instanceof BrokerError)) throw error
    throw new CommandError(EXIT.usage, error.message, { cause: error })
  }
}

/**
 * Loads the configuration from the command line, the environment and the file. Returns any problems instead of
 * throwing.
 */
export function inspectFlags(flags: ConfigFlags): ReturnType<typeof inspectConfig> {
  return inspectConfig(requestOf(flags))
}

/** Loads a node's configuration. Also returns a function that reloads it with the same command-line flags. */
export function configSourceOf(flags: ConfigFlags): ConfigSource {
  return { initial: loadFlags(flags), load: () => loadConfig(requestOf(flags)) }
}

/** Describes this start, for messages that suggest another one. A checkout has no `flockmq` on its PATH. */
export function launchOf(flags: ConfigFlags): Launch {
  const { npm_lifecycle_event: script, npm_package_name: name } = process.env
  const file = configFileOf(flags)
  return {
    command: script === 'start' && name === 'flockmq' ? 'npm start --' : 'flockmq start',
    file: file === null ? null : resolve(file),
  }
}

/** Returns the path of the configuration file, or null if there is none. */
export function configFileOf(flags: ConfigFlags): string | null {
  const named = process.env[CONFIG_FILE_VARIABLE]
  return flags.config ?? (named === undefined ? null : expandedHome(CONFIG_FILE_VARIABLE, named))
}

/** Expands a leading `~` in the path that a flag or a variable gives. */
export function expandedHome(source: string, path: string): string {
  return resolving(source, () => expandHome(path, process.env))
}

function requestOf(flags: ConfigFlags): ConfigRequest {
  return {
    file: configFileOf(flags),
    settings: settingsOf(flags),
    environment: process.env,
    machine: { hostName: hostname(), memoryBytes: memoryBytes(), cores: cores() },
  }
}

function resolving(variable: string, resolve: () => string): string {
  try {
    return resolve()
  } catch (error) {
    if (!(error instanceof UnresolvedReference)) throw error
    throw new CommandError(EXIT.usage, `${variable}: ${error.message}`)
  }
}

/** Converts shorthand flags to `--set` settings. They are appended last, so they take precedence. */
function settingsOf({ set = [], data, seed = [], acceptLoss }: ConfigFlags): string[] {
  const short = data === undefined ? [] : [`node.data=${data}`]
  if (acceptLoss === true) short.push('store.acceptLoss=true')
  if (seed.length > 0) short.push(`cluster.seeds=${seed.join(',')}`)
  return [...set, ...short]
}
