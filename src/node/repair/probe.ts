import { fork } from 'node:child_process'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { BrokerError } from '../../base/errors.ts'
import { ordinaryPaths } from '../../base/text/pinned-paths.ts'
import { engineIn, type StoreOptions, storePath } from '../../data-dir/engine.ts'
import type { NodeContext } from '../../process/context.ts'
import { probeProgram } from '../options.ts'

export interface ProbeRequest {
  options: StoreOptions
  context: Pick<NodeContext, 'dataPath' | 'hostId' | 'version'>
}

const CRASH_SIGNALS: readonly string[] = ['SIGSEGV', 'SIGBUS', 'SIGABRT', 'SIGILL', 'SIGFPE']
const PROBE_MS_MAX = 60_000

/**
 * Tries the store in a child process, and returns the signal with which that crashed, or null. A node cannot otherwise
 * tell its own native crashes from `kill -9` or a power cut. Throws if an empty store crashes the engine too.
 */
export async function probeStore(options: StoreOptions, context: NodeContext): Promise<string | null> {
  const { hostId, version } = context
  const dataPath = ordinaryPaths(context.dataPath)
  const signal = await probe({ options, context: { dataPath, hostId, version } })
  if (signal === null) return null
  const engine = engineIn(storePath(dataPath)) ?? options.engine
  const scratch = join(dataPath, 'probe')
  try {
    if ((await probe({ options: { ...options, engine }, context: { dataPath: scratch, hostId, version } })) === null)
      return signal
  } finally {
    rmSync(scratch, { recursive: true, force: true })
  }
  throw new BrokerError(
    'STORAGE_FAILED',
    `Cannot open the database in "${storePath(dataPath)}": the storage engine crashes with ${signal} even on an empty one, ` +
      "so the cause is not the data, which is unchanged; check this process's limits (ulimit -a), the file system and the installation",
  )
}

function probe(request: ProbeRequest): Promise<string | null> {
  const child = fork(probeProgram, {
    stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
    execArgv: [],
    serialization: 'advanced',
    timeout: PROBE_MS_MAX,
    killSignal: 'SIGKILL',
  })
  return new Promise((resolve) => {
    child.on('error', () => resolve(null))
    child.once('exit', (_code, signal) => resolve(CRASH_SIGNALS.includes(signal ?? '') ? signal : null))
    child.send(request, () => {})
  })
}
