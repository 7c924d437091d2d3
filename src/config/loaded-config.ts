import type { Source } from './layers.ts'
import type { Config } from './schema.ts'

export interface LoadedConfig {
  config: Config
  /**
   * The source of each configuration value, by dotted key. The source `log-level` means that the `flockmq log-level`
   * command set the value.
   */
  origins: Map<string, Source | 'log-level'>
  /** The configuration keys whose values were read from secret files. Those values are never printed. */
  hidden: ReadonlySet<string>
  /** The keys that limit stored data and are written without a value. */
  emptyLimits?: ReadonlySet<string> | undefined
  /** One line for each setting that is valid but probably not what the operator meant. */
  warnings: string[]
}
