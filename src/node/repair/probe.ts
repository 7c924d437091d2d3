import { fork } from 'node:child_process'
import type { NodeContext } from '../contract.ts'
import type { StoreOptions } from '../engine.ts'
import { probeProgram } from '../options.ts'

export interface ProbeRequest {
  options: StoreOptions
  context: Pick<NodeContext, 'dataPath' | 'hostId' | 'version'>
}

const CRASH_SIGNALS: readonly string[] = ['SIGSEGV', 'SIGBUS', 'SIGABRT', 'SIGILL', 'SIGFPE']
const PROBE_MS_MAX = 60_000

/**
 * Tries the store in a child process, and returns the signal with which that crashed, or null. A node cannot otherwise
 * tell its own native crashes from `kill -9` or a power cut.
 */
export function probeStore(options: StoreOptions, { dataPath, hostId, version }: NodeContext): Promise<string | null> {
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
    child.send({ options, context: { dataPath, hostId, version } } satisfies ProbeRequest, () => {})
  })
}
