import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { syncDirectory } from '../../base/io/sync-directory.ts'
import { ordinaryPaths, withOrdinaryPaths } from '../../base/text/pinned-paths.ts'
import { hasDatabase, LOSSY_FILE, openEngine, type StoreOptions, storePath } from '../../data-dir/engine.ts'
import type { Confirmation } from '../../data-dir/repair-plan.ts'
import { setAside } from '../../data-dir/set-aside.ts'
import { readStoreIdentity, requireOwnRecords } from '../../data-dir/store-identity.ts'
import { DamagedStoreError } from '../../kv/engine/damage.ts'
import type { Engine } from '../../kv/engine/engine.ts'
import { MemoryEngine } from '../../kv/engine/memory/engine.ts'
import { hasOtherVoters, storedDescriptors } from '../../kv/store/lifecycle/bootstrap.ts'
import type { NodeContext } from '../../process/context.ts'
import type { Finding, Repair } from './repair.ts'
import { linkedBatch, linkMarker, StoreFiles } from './store-files.ts'

/** An open engine, and whether its disk has lost writes. */
export interface OpenedEngine {
  engine: Engine
  /** Null with the memory engine. */
  files: StoreFiles | null
  /** True if the disk has lost acknowledged writes. */
  lossy: boolean
  /** Deletes the file that marks the store as lossy. Call it once the removal of the affected replicas is durable. */
  settled(): void
  /** Closes the engine, and records the clean stop. */
  close(): Promise<void>
}

/** After this many unclean starts in a row, the store is tried in a child process first. */
const UNCLEAN_STARTS_MAX = 2

/** Damage that prevents a start, and that the engine does not see. */
export class UnusableStoreError extends DamagedStoreError {
  readonly finding: Finding['kind']

  constructor(finding: Finding['kind'], path: string, reason: string) {
    super('unreadable', `Cannot open the database in "${path}": ${reason}`)
    this.finding = finding
  }
}

/**
 * Opens the store of a starting node: a new one if it is condemned, and a stand-in in memory if the node is in standby.
 * Rejects with `DamagedStoreError` at damage.
 */
export async function openStore(options: StoreOptions, context: NodeContext, repair: Repair): Promise<OpenedEngine> {
  const { record } = repair
  if (options.engine === 'memory') return inMemory(null)
  if (repair.confirmation !== null) await replaceStore(context, repair, repair.confirmation)
  const files = new StoreFiles(context)
  try {
    if (!repair.isStandby) return await openDisk(options, context, repair, files)
    record.generations = [0, ...record.generations.slice(0, 3)]
    await repair.save()
    return inMemory(files)
  } catch (error) {
    withOrdinaryPaths(error)
    files.close()
    throw error
  }
}

/** @param files those of the store that the engine stands in for */
function inMemory(files: StoreFiles | null): OpenedEngine {
  const engine = new MemoryEngine()
  return {
    engine,
    files,
    lossy: files !== null,
    settled() {},
    close: () => engine.close().finally(() => files?.close()),
  }
}

async function openDisk(
  options: StoreOptions,
  context: NodeContext,
  repair: Repair,
  files: StoreFiles,
): Promise<OpenedEngine> {
  const { record } = repair
  const { dataPath, hostId } = context
  const path = storePath(dataPath)
  const mark = join(path, LOSSY_FILE)
  const wasLossy = existsSync(mark)
  if (!wasLossy && repair.hadPeers && !hasDatabase(path)) throw new UnusableStoreError('store', path, 'it is missing')
  // A former store lacks the votes of its successor, as when its volume was mounted only after the node was rebuilt.
  if (!wasLossy && !repair.isSoleVoter && (readStoreIdentity(dataPath)?.number ?? 0) < (record.storeNumber ?? 0)) {
    throw new UnusableStoreError('rollback', path, 'it is an old copy, which this node has replaced since')
  }
  if (record.uncleanStarts >= UNCLEAN_STARTS_MAX && context.worker === undefined) {
    const { probeStore } = await import('./probe.ts')
    const signal = await probeStore({ ...options, acceptLoss: false }, context)
    if (signal !== null) throw new UnusableStoreError('crash', path, `it crashes the storage engine with ${signal}`)
    record.uncleanStarts = 0
  }
  record.uncleanStarts++
  record.generations = [0, ...record.generations.slice(0, 3)]
  await repair.save()

  const known = wasLossy ? 0 : Math.max(record.batch, linkedBatch(dataPath))
  // Accepting a loss may destroy data, so a store that the other nodes can rebuild is set aside instead.
  const acceptLoss = wasLossy || (options.acceptLoss && repair.isSoleVoter)
  const engine = await openEngine({ ...options, acceptLoss }, context, {
    shrink: !wasLossy,
    tolerant: repair.hasOnlyLastCopies,
    path: files.pin(),
  })
  try {
    requireOwnRecords(engine, context)
    const isOlder = engine.durable() < known
    const reason = `it is an old copy, which ends at batch ${engine.durable()}, but batch ${known} was durable`
    const remedy = 'use --accept-loss to start without the lost writes'
    if (isOlder && repair.hadPeers && !acceptLoss)
      throw new UnusableStoreError('rollback', path, `${reason}; ${remedy}`)
    if (wasLossy && !options.acceptLoss && storedDescriptors(engine).some((range) => !hasOtherVoters(range, hostId))) {
      throw new UnusableStoreError('store', path, `it has lost acknowledged writes; ${remedy}`)
    }
    if (isOlder) repair.report({ kind: 'lost', detail: `The store has lost its latest writes: ${reason}` })
    const lossy = wasLossy || (isOlder && repair.hadPeers) || ('lost' in engine && (engine.lost as number) > 0)
    if (lossy) markLossy(path)
    record.batch = engine.durable()
    record.forgottenStart = undefined
    if (lossy || isOlder) await repair.save()
    linkMarker(dataPath)
    record.storeNumber = files.claim(record.storeNumber ?? 0)
    const close = async () => {
      record.batch = engine.durable()
      record.uncleanStarts = 0
      // The engine uses its pinned path until it has closed.
      await Promise.all([repair.save(), engine.close().then(() => files.close())])
    }
    return { engine, files, lossy, settled: () => rmSync(mark, { force: true }), close }
  } catch (error) {
    await engine.close()
    throw error
  }
}

async function replaceStore({ dataPath, log }: NodeContext, repair: Repair, confirmation: Confirmation): Promise<void> {
  markLossy(storePath(dataPath))
  const aside = await setAside(dataPath, repair.record, confirmation)
  syncDirectory(storePath(dataPath))
  const path = aside === null ? null : ordinaryPaths(aside)
  log.warn({ path }, 'Damaged store set aside: this node does not vote until the other nodes have rebuilt its replicas')
  await repair.replaced()
}

function markLossy(path: string): void {
  mkdirSync(path, { recursive: true, mode: 0o700 })
  writeFileSync(join(path, LOSSY_FILE), '', { mode: 0o600, flush: true })
  syncDirectory(path)
}
