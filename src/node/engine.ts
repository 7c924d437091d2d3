import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { BrokerError } from '../base/errors.ts'
import { makePrivate } from '../base/io/private-files.ts'
import { syncDirectory } from '../base/io/sync-directory.ts'
import { StateFile } from '../cluster/underlay/shell/state-file.ts'
import type { Config } from '../config/index.ts'
import type { Engine } from '../kv/engine/engine.ts'
import { MemoryEngine } from '../kv/engine/memory/engine.ts'
import { unreplicatedRanges } from '../kv/store/lifecycle/bootstrap.ts'
import { CLUSTER_FILE, type NodeContext } from './contract.ts'

type DiskEngine = 'rocksdb' | 'lmdb'
/** The store's configuration, and the node's memory limit if it serves clients. */
type StoreOptions = Config['store'] & { processBytesMax?: number }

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

/** An open engine, and whether its disk has lost writes. */
export interface OpenedEngine {
  engine: Engine
  /** True if the disk has lost acknowledged writes. */
  lossy: boolean
  /**
   * When the disk is found to have lost writes, a marker file records that until the damaged replicas are dropped. This
   * method deletes the marker. Call it once their removal is durable.
   */
  settled(): void
}

/** A storage engine's error is recognized as data loss if its message contains this text. */
const LOSS = '--accept-loss'
/**
 * The name of a file that marks the data directory as having lost acknowledged writes. It stays until the affected
 * replicas are dropped, so that a crash in between cannot hide the loss.
 */
const LOSSY_FILE = 'lossy'

/**
 * Opens the storage engine. If the disk has lost acknowledged writes, the node starts only when other nodes can rebuild
 * its replicas, or when the operator has accepted the loss. A rebuild is impossible if this node has the only replica
 * of a range, or has never had a peer.
 */
export async function openServedEngine(options: StoreOptions, context: NodeContext): Promise<OpenedEngine> {
  const path = storePath(context.dataPath)
  const mark = join(path, LOSSY_FILE)
  let refused: unknown = null
  if (!existsSync(mark) && hasLostStore(options, context)) {
    context.log.error(
      { path },
      'Database missing: this node does not vote until its replicas are rebuilt from the other nodes',
    )
    mkdirSync(path, { recursive: true, mode: 0o700 })
    writeMarker(mark)
  }
  if (!existsSync(mark)) {
    try {
      const engine = await openEngine(options, context, { shrink: true })
      const lossy = 'lost' in engine && (engine.lost as number) > 0
      if (lossy) writeMarker(mark)
      return { engine, lossy, settled: () => rmSync(mark, { force: true }) }
    } catch (error) {
      const isLoss = error instanceof BrokerError && error.message.includes(LOSS)
      if (!isLoss || !hadPeers(context)) throw error
      refused = error
      writeMarker(mark)
    }
  }
  const engine = await openEngine({ ...options, acceptLoss: true }, context)
  const alone = unreplicatedRanges(engine, context.hostId)
  if (!options.acceptLoss && alone.length > 0) {
    await engine.close()
    throw refused ?? lossRefusal(path, alone)
  }
  return { engine, lossy: true, settled: () => rmSync(mark, { force: true }) }
}

/** Whether this node's cluster has ever had another member. */
function hadPeers({ dataPath }: NodeContext): boolean {
  return new StateFile(join(dataPath, CLUSTER_FILE)).read()?.cluster?.lonely === false
}

function lossRefusal(path: string, alone: readonly string[]): BrokerError {
  const reason = `it has lost acknowledged writes, and no other node has a replica of ${alone.join(', ')}; restore the data directory from a backup, or use ${LOSS} to start without those writes`
  return refusal(path, reason)
}

/** Throws if an earlier start found that the store in `path` has lost writes, and did not finish handling that. */
export function refuseIfLossy(path: string): void {
  if (existsSync(join(path, LOSSY_FILE)))
    throw refusal(path, `it has lost acknowledged writes; use ${LOSS} to start without them`)
}

/** Whether a member of a cluster has no database. Its node id is outside the store, and may have voted and acknowledged. */
function hasLostStore({ engine }: StoreOptions, context: NodeContext): boolean {
  const path = storePath(context.dataPath)
  const hasDatabase = [...Object.values(MARKER_FILES), 'durable'].some((file) => existsSync(join(path, file)))
  return engine !== 'memory' && !hasDatabase && hadPeers(context)
}

function writeMarker(mark: string): void {
  writeFileSync(mark, '', { mode: 0o600, flush: true })
  syncDirectory(dirname(mark))
}

/**
 * Opens the configured storage engine. Rejects with a one-line error if its data is not safe to use. With `shrink`, LMDB
 * may first replace its file by a compact copy.
 */
export async function openEngine(
  options: StoreOptions,
  context: NodeContext,
  { shrink = false } = {},
): Promise<Engine> {
  if (options.engine === 'memory') return new MemoryEngine()
  const path = storePath(context.dataPath)
  const { acceptLoss, hangMs } = options
  const shared = { path, acceptLoss, hangMs, fatal: (error: Error) => exitOnDiskFailure(error, context) }
  if (!acceptLoss) refuseIfLossy(path)
  const kind = await chooseEngine(options.engine, path, context)
  const warn = (message: string) => context.log.warn({ path }, message)
  const engine = await (kind === 'rocksdb' ? openRocks(shared, options) : openLmdb({ ...shared, shrink, warn }))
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
  return await RocksEngine.open({ ...shared, tuning: { cacheBytes, memtableBytes, processBytesMax } })
}

async function openLmdb<Shared extends { path: string }>(shared: Shared) {
  const { LmdbEngine } = await import('../kv/engine/lmdb/engine.ts')
  return await LmdbEngine.open(shared)
}

/**
 * Returns the storage engine that wrote the existing data. For a new directory, `auto` picks RocksDB if its binary runs
 * on this platform, and otherwise LMDB.
 */
async function chooseEngine(wanted: 'auto' | DiskEngine, path: string, context: NodeContext): Promise<DiskEngine> {
  const written = (['rocksdb', 'lmdb'] as const).filter((kind) => existsSync(join(path, MARKER_FILES[kind])))
  const [found] = written
  if (written.length > 1) throw refusal(path, 'it contains both a RocksDB and an LMDB database; move one of them away')
  if (found !== undefined && wanted !== 'auto' && wanted !== found) {
    const name = NAMES[found]
    throw refusal(
      path,
      `it was written by ${name}, but store.engine is "${wanted}"; set it to "${found}", or use another directory`,
    )
  }
  if (found !== undefined) return found
  if (wanted !== 'auto') return wanted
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
