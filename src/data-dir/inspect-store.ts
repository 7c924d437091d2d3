import { existsSync, mkdirSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { BrokerError, errorMessage } from '../base/errors.ts'
import { ordinaryPaths } from '../base/text/pinned-paths.ts'
import { DamagedStoreError } from '../kv/engine/damage.ts'
import { copyDurableMarker } from '../kv/engine/disk/durable-marker.ts'
import type { Engine } from '../kv/engine/engine.ts'
import { refuseIfLossy, storePath } from './engine.ts'

/**
 * Calls `read` with the database of a stopped node, and changes no byte of its store. Whatever an engine must write goes
 * to a scratch directory.
 * @param open opens the database of the given data directory for writing
 */
export async function inspectStore(
  dataPath: string,
  open: (dataPath: string) => Promise<Engine>,
  read: (engine: Engine) => Promise<void>,
): Promise<void> {
  const store = storePath(dataPath)
  refuseIfLossy(store)
  using scratch = makeScratch(dataPath)
  const engine = await openCopy(store, scratch.path, open).catch((error: unknown) => {
    const remedy = `. If no other node has its data, run \`flockmq salvage ${dataPath} FILE\` first, to save what is readable`
    const cause = errorMessage(error).replaceAll(ordinaryPaths(scratch.path), dataPath)
    throw new BrokerError('STORAGE_FAILED', error instanceof DamagedStoreError ? cause + remedy : cause)
  })
  await read(engine).finally(() => engine.close())
}

/** A container may have no writable temporary directory. */
function makeScratch(dataPath: string): Disposable & { path: string } {
  try {
    return mkdtempDisposableSync(join(tmpdir(), 'flockmq-inspect-'))
  } catch {
    return mkdtempDisposableSync(join(dataPath, 'inspect-'))
  }
}

async function openCopy(store: string, scratch: string, open: (dataPath: string) => Promise<Engine>): Promise<Engine> {
  const copy = storePath(scratch)
  mkdirSync(copy)
  copyDurableMarker(store, copy)
  if (existsSync(join(store, 'lmdb/data.mdb'))) {
    const { openReadOnly } = await import('../kv/engine/lmdb/read-only.ts')
    return await openReadOnly(store)
  }
  if (existsSync(join(store, 'rocksdb'))) {
    const { copyToScratch } = await import('../kv/engine/rocksdb/scratch-copy.ts')
    await copyToScratch(join(store, 'rocksdb'), join(copy, 'rocksdb'))
  }
  return await open(scratch)
}
