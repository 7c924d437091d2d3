/** Decides between the data directory that the configuration file names and the one of a service or an image. */
import { existsSync, realpathSync } from 'node:fs'
import { join, resolve } from 'node:path'
import type { Environment } from './references.ts'

/** The variable with which a systemd unit or an image offers a data directory. It does not map to a configuration key. */
export const DEFAULT_DATA_VARIABLE = 'FLOCKMQ_DEFAULT_DATA'

/**
 * Returns the environment with the offered directory as `FLOCKMQ_NODE_DATA`, if the file names none or the offered one
 * already holds data. Units and images up to 0.5.0 kept the data there whatever the file named.
 * @param named `node.data` as the file has it
 */
export function withDefaultData(environment: Environment, named: unknown): Environment {
  const { [DEFAULT_DATA_VARIABLE]: offered, ...others } = environment
  if (!offered || (named !== undefined && !holdsData(offered))) return others
  return { FLOCKMQ_NODE_DATA: offered, ...others }
}

/**
 * Returns a warning if the environment has replaced the file's data directory, and the operator may not expect that.
 * @param used the directory that the environment has selected
 */
export function overriddenDataWarnings(environment: Environment, named: unknown, used: string): string[] {
  if (typeof named !== 'string' || realPathOf(named) === realPathOf(used)) return []
  if (environment.FLOCKMQ_NODE_DATA === undefined) {
    return [
      `node.data: using "${used}" of ${DEFAULT_DATA_VARIABLE}, which already holds a node's data, instead of "${named}". Set node.data to "${used}", or stop the node and move that data away`,
    ]
  }
  if (!holdsData(named)) return []
  return [
    `node.data: the data in "${named}" is not used, because FLOCKMQ_NODE_DATA selects "${used}". To use it, remove that variable from the service or the container`,
  ]
}

/** Either entry is enough, so that a damaged directory is reported instead of being passed over. */
function holdsData(directory: string): boolean {
  return ['flockmq.json', 'store'].some((name) => existsSync(join(directory, name)))
}

/** Resolves symbolic links. Returns the absolute path if that fails, as it does for a missing file or a pipe. */
export function realPathOf(path: string): string {
  try {
    return realpathSync(path)
  } catch {
    return resolve(path)
  }
}
