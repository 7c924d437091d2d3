/**
 * Records the keys with which a data directory has been served with authentication, and refuses a configuration that
 * leaves one out. A key is never forgotten, and its value is never stored.
 */
import { renameSync } from 'node:fs'
import { isAbsolute, join, resolve } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { BrokerError } from '../base/errors.ts'
import { withTemporary } from '../base/io/atomic-file.ts'
import { syncDirectory } from '../base/io/sync-directory.ts'
import { ordinaryPaths } from '../base/text/pinned-paths.ts'
import { shellQuote } from '../base/text/shell-quote.ts'
import { authenticatesClients, authenticationKeys, findOmissions, PROVIDER_KEY } from '../config/authentication-keys.ts'
import type { LoadedConfig } from '../config/index.ts'
import type { ServingContext } from '../process/context.ts'
import { checksumOf, readChecked } from './node-record.ts'

const FILE = 'authentication.json'

const SOURCES = {
  file: 'the configuration file',
  env: 'the environment',
  '--set': '--set',
  program: 'the argument of startBroker',
  unknown: 'an earlier configuration',
}

/** The latest start that had a key. */
interface Use {
  source: keyof typeof SOURCES
  /** The absolute path of its configuration file. */
  file: string | null
  /** The data directory that this file names, unless that depends on the working directory. */
  data: string | null
}

type Uses = Record<string, Use>
type Place = Pick<ServingContext, 'dataPath' | 'launch'>

export class AuthenticationOmitted extends BrokerError {
  constructor(lines: readonly string[]) {
    super('CONFIG_INVALID', lines.join('\n'))
  }
}

export class AuthenticationFile {
  readonly #place: Place
  /** Null if the file is missing or damaged. */
  readonly #stored: Uses | null
  #uses: Uses

  constructor(place: Place) {
    this.#place = place
    this.#stored = (readChecked(join(place.dataPath, FILE), 'keys').keys as Uses | undefined) ?? null
    this.#uses = this.#stored ?? {}
  }

  /**
   * Releases before 0.6.0 wrote no file. A first user in their store shows that some listener authenticated its clients,
   * but not which. It therefore counts only against a configuration in which none does.
   * @param hasFirstUser reads the store, and is called only if the result matters
   */
  async consultStore(loaded: LoadedConfig, hasFirstUser: () => Promise<boolean>): Promise<void> {
    if (this.#stored !== null || authenticatesClients(loaded.config) || !(await hasFirstUser())) return
    this.#uses = { [PROVIDER_KEY]: { source: 'unknown', file: null, data: null } }
  }

  /** Throws if the configuration leaves out authentication. */
  require(loaded: LoadedConfig): void {
    const problems = this.problems(loaded)
    if (problems.length > 0) throw new AuthenticationOmitted(problems)
  }

  /** Returns the lines of the refusal, or none. */
  problems(loaded: LoadedConfig): string[] {
    const omissions = findOmissions(Object.keys(this.#uses), loaded)
    if (omissions.length === 0) return []
    const { launch } = this.#place
    const path = resolve(ordinaryPaths(this.#place.dataPath))
    const sources = omissions.map(({ key }) => describeSource(this.#uses[key]!))
    const missing = [...new Set(sources)].map((source) => {
      const keys = omissions.filter((_, index) => sources[index] === source).map(({ key }) => key)
      return `${keys.join(', ')} (from ${source})`
    })
    const settings = [...new Set(omissions.map(({ off }) => off))]
    const written = settings.map((setting) => setting.replace(/=(\w+)$/, ': $1')).join(', ')
    const flags = settings.map((setting) => `--set ${shellQuote(setting)}`).join(' ')
    const uses = omissions.map(({ key }) => this.#uses[key]!)
    return [
      `The data directory "${path}" was served with authentication, but this configuration leaves out ${missing.join(' and ')}`,
      `To keep authentication, ${this.#remedy(uses, path)}`,
      `To turn it off on purpose, configure ${written}${launch === undefined ? '' : `, or start with: ${flags}`}`,
    ]
  }

  /** Adds the keys of a configuration that is in effect. A failure is only logged, so that a node starts on a full disk. */
  record({ config, origins }: Pick<LoadedConfig, 'config' | 'origins'>, log: ServingContext['log']): void {
    const { dataPath, launch } = this.#place
    const data = origins.get('node.data') === 'file' && isAbsolute(config.node.data) ? resolve(config.node.data) : null
    const keys = { ...this.#uses }
    for (const key of authenticationKeys(config)) {
      const source = launch === undefined ? 'program' : sourceOf(key, origins)
      keys[key] = { source, file: launch?.file ?? null, data }
    }
    if (isDeepStrictEqual(keys, this.#stored)) return
    try {
      const text = `${JSON.stringify({ keys, checksum: checksumOf(keys) })}\n`
      withTemporary(dataPath, text, 0o600, (temporary) => renameSync(temporary, join(dataPath, FILE)))
      syncDirectory(dataPath)
    } catch (error) {
      log.warn({ err: error, file: FILE }, 'Cannot record which authentication this data directory is served with')
    }
  }

  #remedy(uses: readonly Use[], path: string): string {
    const { launch } = this.#place
    if (launch === undefined) return 'pass the missing keys to startBroker'
    const other = uses.find(({ file }) => file !== null && file !== launch.file)
    if (other?.file) {
      const first = uses.every(({ source }) => source === 'file') ? '' : 'set the other keys as before, and '
      return `${first}run: ${launch.command} -c ${shellQuote(other.file)}${other.data === path ? '' : ` --data ${shellQuote(path)}`}`
    }
    if (launch.file === null && uses.some(({ source }) => source === 'unknown'))
      return `name your configuration file: ${launch.command} -c FILE`
    return 'set the missing keys again, with any environment variables that they refer to'
  }
}

function sourceOf(key: string, origins: LoadedConfig['origins']): Use['source'] {
  for (const [each, source] of origins) {
    if ((each === key || each.startsWith(`${key}.`)) && source !== 'default' && source !== 'log-level') return source
  }
  return 'unknown'
}

function describeSource({ source, file }: Use): string {
  return source === 'file' ? `"${file}"` : SOURCES[source]
}
