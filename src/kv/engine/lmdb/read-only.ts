import { copyFileSync, mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { BrokerError } from '../../../base/errors.ts'
import { DurableMarker } from '../disk/durable-marker.ts'
import { guardRead, openFailed } from '../disk/errors.ts'
import { checkOpened } from '../disk/open-checks.ts'
import { FAMILY_INDEXES } from '../disk/write-group.ts'
import { type Engine, FAMILIES } from '../engine.ts'
import { MemoryEngine } from '../memory/engine.ts'
import { LmdbCursor } from './cursor.ts'
import { DELETIONS_KEY, decodeDeletions, deletionAt } from './deletions.ts'
import { loadEnvironment } from './platform.ts'
import { checkNotTruncated } from './size-marker.ts'

function unsupported(): never {
  throw new BrokerError('STORAGE_FAILED', 'The database is open only for reading')
}

/**
 * Opens the store in `path` for reading. LMDB writes its lock file even then, so it opens a link in `scratch`, which
 * must have a copy of the durable marker.
 */
export async function openReadOnly(path: string, scratch: string): Promise<Engine> {
  const openEnvironment = await loadEnvironment()
  try {
    checkNotTruncated(join(path, 'lmdb'))
    mkdirSync(join(scratch, 'lmdb'))
    const link = process.platform === 'win32' ? copyFileSync : symlinkSync
    link(join(path, 'lmdb/data.mdb'), join(scratch, 'lmdb/data.mdb'))
    const options = { mapBytes: 0, families: FAMILIES, readOnly: true }
    const { environment, internal, databases, trees } = openEnvironment(join(scratch, 'lmdb'), options)
    const marker = new DurableMarker(join(scratch, 'durable'))
    marker.close()
    const setup = { markerPath: join(path, 'durable'), acceptLoss: false }
    const { number } = checkOpened((key) => internal.get(Buffer.from(key)), marker.number, setup)
    const deletions = decodeDeletions(internal.get(DELETIONS_KEY))
    // A database of an older release lacks the later families, which are then empty.
    const empty = new MemoryEngine()
    return {
      persistent: true,
      get: (family, key) => {
        const at = FAMILY_INDEXES[family]
        if (databases[at] === undefined || deletionAt(deletions, at, key) !== undefined) return undefined
        return guardRead(() => trees[at]!.get(key))
      },
      cursor: (family, bounds) => {
        const at = FAMILY_INDEXES[family]
        if (databases[at] === undefined) return empty.cursor(family, bounds)
        const deleted = deletions.filter((each) => each.family === at)
        return new LmdbCursor(trees[at]!, { transaction: environment.useReadTransaction(), deleted }, bounds, () => {})
      },
      durable: () => number,
      write: unsupported,
      stats: unsupported,
      bytes: unsupported,
      close: () => environment.close(),
    }
  } catch (cause) {
    throw openFailed(path, cause as Error)
  }
}
