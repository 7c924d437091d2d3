import type { Source } from './layers.ts'
import type { Config } from './schema.ts'

export interface LoadedConfig {
  config: Config
  /** Where each configuration value came from, by its dotted key. `log-level` is the command of that name. */
  origins: Map<string, Source | 'log-level'>
  /** The configuration keys whose values were read from secret files. Those values are never printed. */
  hidden: ReadonlySet<string>
  /** One line for each setting that is valid but probably not what the operator meant. */
  warnings: string[]
}
