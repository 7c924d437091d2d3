import { join } from 'node:path'
import { BrokerError } from '../../../base/errors.ts'
import { DamageLog } from '../damage.ts'
import { openFailed } from '../disk/errors.ts'
import type { Engine } from '../engine.ts'
import { MemoryEngine } from '../memory/engine.ts'
import { inspect } from './inspect.ts'
import { fileDamage, Snapshot } from './snapshot.ts'

function unsupported(): never {
  throw new BrokerError('STORAGE_FAILED', 'The database is open only for reading')
}

/** Opens the store in `path` for reading, after a survey of all its pages. It changes no byte, and does not load LMDB. */
export async function openReadOnly(path: string): Promise<Engine> {
  try {
    const setup = { markerPath: join(path, 'durable'), acceptLoss: false }
    const found = inspect(join(path, 'lmdb'), setup, Number.POSITIVE_INFINITY)
    if (found === null) return new MemoryEngine()
    const { file, state, problem, number } = found
    const log = new DamageLog()
    const snapshot = new Snapshot({ file, state, free: null, log, isSuspect: problem !== null })
    if (problem !== null && state.hasChecksum) log.report(fileDamage(problem))
    for (const hole of snapshot.holes.list) log.report(hole)
    let closing: Promise<void> | undefined
    return {
      persistent: true,
      damage: log,
      get: (family, key, options) => snapshot.get(family, key, options),
      cursor: (family, bounds, options) => snapshot.cursor(family, bounds, options),
      durable: () => number,
      write: unsupported,
      stats: unsupported,
      bytes: unsupported,
      close: () => (closing ??= Promise.resolve(file.close())),
    }
  } catch (cause) {
    throw openFailed(path, cause as Error)
  }
}
