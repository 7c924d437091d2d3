import { BrokerError, errorMessage } from '../../base/errors.ts'
import { withoutStalling } from '../../base/io/bounded-read.ts'
import type { LogLevel } from '../../base/logging.ts'
import { type Config, type LoadedConfig, maskConfig, planReload, printConfig } from '../../config/index.ts'
import type { ConfigSource } from '../../process/context.ts'
import type { LeveledLogger } from '../../telemetry/logging.ts'
import type { NodeConfiguration, ReloadResult, RunningConfig } from './routes.ts'

/** The interface through which a configuration reload validates and applies changes to a running node. */
export interface ReloadTarget {
  /** Returns why a configuration cannot be used, one line per problem. It changes nothing. */
  check(config: Config): Promise<string[]>
  /** Returns why a configuration may not serve this data directory: it leaves out authentication. */
  omissions(next: LoadedConfig): string[]
  /**
   * Applies the settings that can change without a restart, from an already validated configuration. Resolves with the
   * names of the configuration sections whose referenced files were loaded.
   */
  apply(
    config: Config,
    previous: Config,
    keys: Pick<LoadedConfig, 'emptyLimits' | 'hidden' | 'origins'>,
  ): Promise<string[]>
  /** Returns the features' warnings about a change that was applied. */
  warnings(before: Config, after: Config): string[]
}

/** Holds the configuration that a node uses, and reloads it. Everything is validated before anything is applied. */
export class ConfigReloader implements NodeConfiguration {
  readonly #source: ConfigSource
  readonly #target: ReloadTarget
  readonly #log: LeveledLogger
  #current: LoadedConfig
  #restartRequired: string[] = []
  #last: Promise<unknown> = Promise.resolve()
  #queued: Promise<ReloadResult> | null = null

  constructor(source: ConfigSource, target: ReloadTarget, log: LeveledLogger) {
    this.#source = source
    this.#target = target
    this.#log = log
    this.#current = source.initial
  }

  get current(): LoadedConfig {
    return this.#current
  }

  describe(): RunningConfig {
    const { config } = this.#current
    const level = this.#log.level as LogLevel
    const origins = new Map(this.#current.origins)
    if (level !== config.log.level) origins.set('log.level', 'log-level')
    const shown = { ...this.#current, origins, config: { ...config, log: { ...config.log, level } } }
    const restartRequired = this.#restartRequired
    return { node: config.node.name, ...maskConfig(shown), yaml: printConfig(shown, 'yaml'), restartRequired }
  }

  /**
   * Reloads the configuration. Only one reload runs at a time. Calls that arrive meanwhile are all served by a single
   * further reload.
   */
  reload(): Promise<ReloadResult> {
    if (this.#queued !== null) return this.#queued
    const queued = this.#last.then(() => {
      this.#queued = null
      return this.#reload()
    })
    this.#queued = queued
    this.#last = queued.catch((error: unknown) => {
      this.#log.error({ problem: errorMessage(error) }, 'Cannot reload the configuration: keeping the previous one')
    })
    return queued
  }

  async #reload(): Promise<ReloadResult> {
    const previous = this.#current
    const next = withoutStalling(() => this.#source.load())
    const { effective, applied, restartRequired, problems } = planReload(previous, next)
    const { config } = effective
    problems.push(...(await this.#target.check(config)))
    // Some changed keys take effect only after a restart. Validate those too, and reject the reload if the node could
    // not restart with the new file.
    if (restartRequired.length > 0) problems.push(...(await this.#target.check(next.config)))
    if (problems.length === 0) problems.push(...this.#target.omissions(next))
    if (problems.length > 0) throw new BrokerError('CONFIG_INVALID', [...new Set(problems)].join('\n'))

    const files = await this.#target.apply(config, previous.config, effective)
    this.#current = effective
    this.#restartRequired = restartRequired
    const warnings = next.warnings.filter((warning) => !previous.warnings.includes(warning))
    for (const warning of warnings) this.#log.warn({}, `Configuration: ${warning}`)
    if (applied.length + files.length > 0) this.#log.info({ applied, files }, 'Reloaded the configuration')
    if (restartRequired.length > 0) this.#log.warn({ keys: restartRequired }, 'Configuration changes need a restart')
    warnings.push(...this.#target.warnings(previous.config, config))
    return { node: config.node.name, applied, files, restartRequired, warnings }
  }
}
