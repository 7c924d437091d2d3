/**
 * Finds what a start would refuse because of the content of its data directory, with the functions that the start uses.
 * It changes nothing in the store and takes no lock, so it can run beside a running node.
 */
import { join, resolve } from 'node:path'
import { errorMessage } from '../../base/errors.ts'
import { silentLogger } from '../../base/logging.ts'
import { checkState } from '../../cluster/underlay/shell/check-options.ts'
import type { SavedState } from '../../cluster/underlay/shell/state-file.ts'
import type { Config, LoadedConfig } from '../../config/index.ts'
import { AuthenticationFile } from '../../data-dir/authentication-file.ts'
import { CLUSTER_FILE, readFormat } from '../../data-dir/data-dir.ts'
import { hasDatabase, requireEngine, storePath } from '../../data-dir/engine.ts'
import { readRecord } from '../../data-dir/node-record.ts'
import { membershipFile } from '../../data-dir/small-files.ts'
import { readCopy, requireOwnStore } from '../../data-dir/store-identity.ts'
import type { Launch, NodeContext } from '../../process/context.ts'

/** A running node may replace a file of its store while it is read. */
const READ_ATTEMPTS_MAX = 3

/**
 * Returns the lines of the refusals. Call it with a valid configuration whose data directory is usable.
 * @param warnings receives what could not be checked
 */
export async function checkStored(loaded: LoadedConfig, launch: Launch, warnings: string[]): Promise<string[]> {
  const { config } = loaded
  const dataPath = resolve(config.node.data)
  const authentication = new AuthenticationFile({ dataPath, launch })
  const problems: string[] = []
  try {
    const hostId = readFormat(dataPath)
    if (hostId !== null && config.store.engine !== 'memory') {
      const context = { log: silentLogger, hostId, dataPath, version: '' }
      await requireOwnStore(config.store, context)
      requireEngine(config.store.engine, storePath(dataPath))
      await authentication.consultStore(loaded, () => readFirstUser(config, context, warnings))
      checkState(savedMembership(dataPath), {
        clusterName: config.cluster.name,
        statePath: join(dataPath, CLUSTER_FILE),
      })
    }
  } catch (error) {
    problems.push(errorMessage(error))
  }
  return [...authentication.problems(loaded), ...problems]
}

/** A start restores a missing or damaged file from its copy. */
function savedMembership(dataPath: string): SavedState | null {
  const copy = readRecord(dataPath)?.membership ?? null
  try {
    return membershipFile(dataPath).read() ?? copy
  } catch (error) {
    if (copy === null) throw error
    return copy
  }
}

async function readFirstUser({ store }: Config, context: NodeContext, warnings: string[]): Promise<boolean> {
  if (!hasDatabase(storePath(context.dataPath))) return false
  const { hasFirstUser } = await import('../has-data.ts')
  for (let attempt = 1; ; attempt++) {
    try {
      return await readCopy(store, context, hasFirstUser)
    } catch (error) {
      if (attempt < READ_ATTEMPTS_MAX) continue
      warnings.push(`node.data: cannot check whether it was served with authentication: ${errorMessage(error)}`)
      return false
    }
  }
}
