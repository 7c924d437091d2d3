import { existsSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { BrokerError, errorMessage } from '../base/errors.ts'
import { makePrivate } from '../base/io/private-files.ts'
import type { Config } from '../config/index.ts'
import type { Engine } from '../kv/engine/engine.ts'
import { MemoryEngine } from '../kv/engine/memory/engine.ts'
import type { NodeContext } from '../process/context.ts'
import { memoryPlan } from '../process/memory-limits.ts'

type DiskEngine = 'rocksdb' | 'lmdb'
/** The store's configuration, and the node's memory limit if it serves clients. */
export type StoreOptions = Config['store'] & { processBytesMax?: number }

/**
 * The file whose presence shows which storage engine wrote a store directory. Each engine creates it when first opened.
 * The path is relative to the store directory.
 */
const MARKER_FILES: Record<DiskEngine, string> = { rocksdb: 'rocksdb/CURRENT', lmdb: 'lmdb/data.mdb' }
const NAMES: Record<DiskEngine, string> = { rocksdb: 'RocksDB', lmdb: 'LMDB' }

/** Returns the directory that holds the storage engine's files. */
export function storePath(dataPath: string): string {
  return join(dataPath, 'store')
}

/**
 * The name of a file that marks the data directory as having lost acknowledged writes. It stays until the affected
 * replicas are dropped, so that a crash in between cannot hide the loss.
 */
export const LOSSY_FILE = 'lossy'

/** Throws if an earlier start found that the store in `path` has lost writes, and did not finish handling that. */
export function refuseIfLossy(path: string): void {
  if (existsSync(join(path, LOSSY_FILE)))
    throw refusal(path, 'it has lost acknowledged writes; use --accept-loss to start without them')
}

/** Whether a store directory has any trace of a database. Throws if it may not be read. */
export function hasDatabase(path: string): boolean {
  const files = [...Object.values(MARKER_FILES), 'durable']
  try {
    return files.some((file) => statSync(join(path, file), { throwIfNoEntry: false }) !== undefined)
  } catch (error) {
    throw refusal(path, errorMessage(error))
  }
}

/** Returns the storage engine that wrote a store directory, if any. */
export function engineIn(path: string): DiskEngine | undefined {
  const written = (['rocksdb', 'lmdb'] as const).filter((kind) => existsSync(join(path, MARKER_FILES[kind])))
  if (written.length > 1) throw refusal(path, 'it contains both a RocksDB and an LMDB database; move one of them away')
  return written[0]
}

/** Like {@link engineIn}, but throws if another engine is configured. */
export function requireEngine(wanted: 'auto' | DiskEngine, path: string): DiskEngine | undefined {
  const found = engineIn(path)
  if (found === undefined || wanted === 'auto' || wanted === found) return found
  throw refusal(
    path,
    `it was written by ${NAMES[found]}, but store.engine is "${wanted}"; set it to "${found}", or use another directory`,
  )
}

/**
 * Opens the configured storage engine. Rejects with a one-line error if its data is not safe to use. With `shrink`, LMDB
 * may first replace its file by a compact copy.
 */
export async function openEngine(
  options: StoreOptions,
  context: NodeContext,
  { shrink = false, tolerant = false, path = storePath(context.dataPath) } = {},
): Promise<Engine> {
  if (options.engine === 'memory') return new MemoryEngine()
  const { acceptLoss, hangMs } = options
  const shared = { path, acceptLoss, tolerant, hangMs, fatal: (error: Error) => exitOnDiskFailure(error, context) }
  if (!acceptLoss) refuseIfLossy(path)
  const kind = await chooseEngine(options.engine, path, context)
  const engine = await (kind === 'rocksdb' ? openRocks(shared, options) : openLmdb({ ...shared, shrink }))
  if (!makePrivate(path)) {
    context.log.warn(
      { path },
      'Cannot restrict the permissions of the store: other users may be able to read its secrets',
    )
  }
  if (engine.lost > 0)
    context.log.warn(
      { batches: engine.lost },
      'Data loss detected: the database is missing writes that were already acknowledged; starting without them',
    )
  return engine
}

// The engines are imported lazily, because neither native binary runs on every platform.

async function openRocks<Shared extends { path: string }>(shared: Shared, options: StoreOptions) {
  const { RocksEngine } = await import('../kv/engine/rocksdb/engine.ts')
  const { cacheBytes, memtableBytes, processBytesMax = 0 } = options
  const { readCacheBytes, isTight } = memoryPlan()
  const tuning = { cacheBytes, memtableBytes, readCacheBytes, processBytesMax }
  return await RocksEngine.open({ tuning, ...shared, ...(isTight && { prefetchFromBytes: Number.POSITIVE_INFINITY }) })
}

async function openLmdb<Shared extends { path: string }>(shared: Shared) {
  const { LmdbEngine } = await import('../kv/engine/lmdb/engine.ts')
  return await LmdbEngine.open(shared)
}

/**
 * Returns the storage engine that wrote the existing data. For a new directory, `auto` picks RocksDB on Linux if its
 * binary runs there, and otherwise LMDB.
 */
async function chooseEngine(wanted: 'auto' | DiskEngine, path: string, context: NodeContext): Promise<DiskEngine> {
  const found = requireEngine(wanted, path)
  if (found !== undefined) return found
  if (wanted !== 'auto') return wanted
  // The binary for macOS does not flush the drive's cache in a compaction, so a power failure can damage its files.
  if (process.platform !== 'linux') return 'lmdb'
  const { whyUnsupported } = await import('../kv/engine/rocksdb/platform.ts')
  const reason = await whyUnsupported()
  if (reason === null) return 'rocksdb'
  context.log.warn({ reason }, 'RocksDB is not available: using LMDB')
  return 'lmdb'
}

function refusal(path: string, reason: string): BrokerError {
  return new BrokerError('STORAGE_FAILED', `Cannot open the database in "${path}": ${reason}`)
}

/**
 * Exits the process, or stops an embedded node, after a failed disk write or sync.
 * The write is never retried: the state on disk is unknown, so
 * nothing more may be acknowledged.
 */
export function exitOnDiskFailure(error: Error, context: NodeContext): void {
  if (context.onDiskFailure !== undefined) return context.onDiskFailure(error)
  context.log.error({ err: error }, 'Disk write failed: exiting, because the stored state is unknown')
  process.exit(1)
}
