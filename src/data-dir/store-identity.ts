/** Decides whether a store belongs to the data directory in which it lies. A store of another identity is never touched. */

import { renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { BrokerError } from '../base/errors.ts'
import { silentLogger } from '../base/logging.ts'
import type { Engine } from '../kv/engine/engine.ts'
import { rowsOf } from '../kv/engine/scan.ts'
import { clusterKey, MEMBERS, readRecord as readMetadata } from '../kv/meta/schema.ts'
import { storedDescriptors } from '../kv/store/lifecycle/bootstrap.ts'
import type { NodeContext } from '../process/context.ts'
import { CLUSTER_FILE, FORMAT_FILE, idIn, isOtherId } from './data-dir.ts'
import { hasDatabase, openEngine, type StoreOptions, storePath } from './engine.ts'
import { checksumOf, RECORD_FILE, readChecked, readRecord } from './node-record.ts'
import { membershipFile } from './small-files.ts'

/** The content of `store/identity.json`, which can be read without opening the database. */
export interface StoreIdentity {
  node: string
  cluster: string | null
  /** How many stores of the node were replaced before this one. */
  number: number
}

/** What the records of a database say about its owner. */
export interface StoredIds {
  /** The nodes that its ranges and its metadata name. The owner is one of them. */
  nodes: ReadonlySet<string>
  cluster: string | null
}

/** The ids in the files of a data directory. Null stands for a file that is missing or damaged. */
export interface Claims {
  /** From `flockmq.json`. */
  node: string
  /** From `cluster.json`. */
  cluster: string | null
  /** The node id in `node.json`. */
  recorded: string | null
  store: StoreIdentity | null
}

const FILE = 'identity.json'
/** Lists the files that RocksDB must have. Beside another database, it would make that look damaged. */
const ROCKSDB_MARKER = 'store/rocksdb/lengths'
/** The files that remain of a node when the directory of a release before 0.4.0, which has none of them, is copied over its own. */
const LEFTOVERS = [RECORD_FILE, 'durable', 'succession.json', 'store/mend.json', ROCKSDB_MARKER]

/**
 * Throws, without writing, unless the store belongs to this node and its cluster. The database outranks the small files,
 * so those that it shows to be another node's are deleted.
 */
export async function claimStore(options: StoreOptions, context: NodeContext): Promise<void> {
  const { dataPath, log } = context
  if (options.engine === 'memory') return
  const claims = await requireOwnStore(options, context)
  if (areSettled(claims)) return
  const former = [claims.recorded, claims.store?.node].find((id) => id && id !== claims.node)
  if (former === undefined) return
  log.warn({ former }, "The data directory was copied over that of another node: deleting that node's small files")
  if (claims.store?.node !== claims.node) rmSync(join(storePath(dataPath), FILE), { force: true })
  if (claims.recorded !== claims.node) for (const name of LEFTOVERS) rmSync(join(dataPath, name), { force: true })
}

/** The part of {@link claimStore} that only reads. */
export async function requireOwnStore(options: StoreOptions, context: NodeContext): Promise<Claims> {
  const { dataPath } = context
  const claims = readClaims(context)
  if (areSettled(claims)) return claims
  const stored = hasDatabase(storePath(dataPath)) ? await inspectIds(options, context) : null
  const reason = disagreement(claims, stored)
  if (reason !== null) throw foreignStoreError(dataPath, reason)
  return claims
}

/** Whether the small files agree, so that the database need not be read. */
function areSettled(claims: Claims): boolean {
  return claims.store !== null && disagreement(claims, null) === null
}

/** Returns why the store may not be this node's, or null. */
export function disagreement({ node, cluster, recorded, store }: Claims, stored: StoredIds | null): string | null {
  const own = `${FORMAT_FILE} names node ${node}`
  if (stored !== null && stored.nodes.size > 0 && !stored.nodes.has(node)) {
    return `${own}, but the store belongs to ${store === null || store.node === node ? 'another node' : `node ${store.node}`}`
  }
  // The members of one cluster all name each other, so a database cannot decide between two of them.
  const isLeftover = (id: string) => stored?.nodes.has(node) === true && !stored.nodes.has(id)
  if (store !== null && store.node !== node && !isLeftover(store.node)) {
    return `${own}, but the store belongs to node ${store.node}`
  }
  if (recorded !== null && recorded !== node && store?.node !== node && !isLeftover(recorded)) {
    return `${own}, but ${RECORD_FILE} names node ${recorded}`
  }
  if (store?.node !== node || store.cluster === null || cluster === null || !isOtherId(store.cluster, cluster))
    return null
  // A node that has just given up its own cluster for another one has no metadata of the first.
  if (stored !== null && stored.cluster !== store.cluster) return null
  return `${CLUSTER_FILE} names cluster ${cluster}, but the store belongs to cluster ${store.cluster}`
}

/** Throws if the records of an open database show that it is another node's, whatever the files say. */
export function requireOwnRecords(engine: Engine, { dataPath, hostId }: NodeContext): void {
  const reason = disagreement({ node: hostId, cluster: null, recorded: null, store: null }, idsIn(engine))
  if (reason !== null) throw foreignStoreError(dataPath, reason)
}

/** Returns null if the file is missing or damaged. */
export function readStoreIdentity(dataPath: string): StoreIdentity | null {
  return (readChecked(join(storePath(dataPath), FILE), 'identity').identity as StoreIdentity | undefined) ?? null
}

/** A failure is only logged, because the database names its owner too. */
export function writeStoreIdentity(store: string, identity: StoreIdentity, { log }: Pick<NodeContext, 'log'>): void {
  const file = join(store, FILE)
  try {
    const text = JSON.stringify({ identity, checksum: checksumOf(identity) })
    writeFileSync(`${file}.new`, `${text}\n`, { mode: 0o600, flush: true })
    renameSync(`${file}.new`, file)
  } catch (error) {
    log.debug({ err: error, file: FILE }, "Cannot write the store's identity")
  }
}

function readClaims({ dataPath, hostId }: NodeContext): Claims {
  const record = readRecord(dataPath)
  const recorded = idIn(record?.identity ?? '')
  let cluster = recorded === hostId ? (record?.membership?.cluster?.id ?? null) : null
  try {
    // The node record restores a `cluster.json` of another cluster, unless the node has always been alone.
    if (cluster === null || record?.membership?.cluster?.lonely)
      cluster = membershipFile(dataPath).read()?.cluster?.id ?? cluster
  } catch {
    // The start restores a damaged file, or reports it.
  }
  return { node: hostId, cluster, recorded, store: readStoreIdentity(dataPath) }
}

/** Returns null if the database cannot be read. */
async function inspectIds(options: StoreOptions, context: NodeContext): Promise<StoredIds | null> {
  return await readCopy(options, context, idsIn).catch((error: unknown) => {
    context.log.debug({ err: error }, "Cannot read the store's identity")
    return null
  })
}

/** Reads from a scratch copy of the database, even if that lacks its latest writes. */
export async function readCopy<Result>(
  options: StoreOptions,
  context: NodeContext,
  read: (engine: Engine) => Result,
): Promise<Result> {
  const { inspectStore } = await import('./inspect-store.ts')
  const quiet = { ...context, log: silentLogger, onDiskFailure: () => {} }
  let result!: Result
  await inspectStore(
    context.dataPath,
    (scratch) => {
      rmSync(join(scratch, ROCKSDB_MARKER), { force: true })
      return openEngine({ ...options, engine: 'auto', acceptLoss: true }, { ...quiet, dataPath: scratch })
    },
    async (engine) => {
      result = read(engine)
    },
  )
  return result
}

/** Returns null if a record cannot be read, because the missing one could name this node. */
function idsIn(engine: Engine): StoredIds | null {
  let isComplete = true
  const options = { onSkip: () => void (isComplete = false) }
  try {
    const nodes = new Set(storedDescriptors(engine, options).flatMap(({ replicas }) => replicas.map((r) => r.store)))
    let cluster: string | null = null
    for (const bounds of [{ start: clusterKey, end: Buffer.concat([clusterKey, Buffer.of(0)]) }, MEMBERS]) {
      for (const { key, value } of rowsOf(engine.cursor('cluster', bounds, options))) {
        const record = readMetadata(key, value)
        if (record.type === 'member') nodes.add(record.member.host)
        if (record.type === 'cluster') cluster = record.cluster.id
      }
    }
    return isComplete ? { nodes, cluster } : null
  } catch {
    return null
  }
}

function foreignStoreError(dataPath: string, reason: string): BrokerError {
  return new BrokerError(
    'CONFLICT',
    `Cannot use the data directory "${dataPath}": it has files of two nodes: ${reason}. No data was changed. ` +
      "Mount the right volumes, or copy one node's whole data directory into an empty one",
  )
}
