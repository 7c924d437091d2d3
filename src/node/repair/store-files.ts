import { existsSync, linkSync, mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { ordinaryPaths } from '../../base/text/pinned-paths.ts'
import { FORMAT_FILE, idIn, isOtherId } from '../../data-dir/data-dir.ts'
import { storePath } from '../../data-dir/engine.ts'
import { dataDirectoryError } from '../../data-dir/errors.ts'
import { readSmallFile } from '../../data-dir/node-record.ts'
import { identityAt, isExchanged, MISSING, PinnedDirectory } from '../../data-dir/pinned-directory.ts'
import { readStoreIdentity, type StoreIdentity, writeStoreIdentity } from '../../data-dir/store-identity.ts'
import { DurableMarker } from '../../kv/engine/disk/durable-marker.ts'
import type { NodeContext } from '../../process/context.ts'

/** `exchanged`: other files have taken the place of those at `path`, which says nothing about the health of either. */
export type StoreChange = { type: 'deleted' } | { type: 'exchanged'; path: string }

/** The directory of a node's store during one run, and whether it is still the one that the node started with. */
export class StoreFiles {
  readonly #context: NodeContext
  #directory: PinnedDirectory | null = null
  #marker: string | null
  /** Null until the store has been opened. */
  #identity: StoreIdentity | null = null

  constructor(context: NodeContext) {
    this.#context = context
    this.#marker = markerIdentity(context.dataPath)
  }

  /** Creates the directory if needed, and returns the path for the engine. It is valid until {@link close}. */
  pin(): string {
    const path = storePath(this.#context.dataPath)
    try {
      if (this.#directory === null) mkdirSync(path, { recursive: true, mode: 0o700 })
      this.#directory ??= new PinnedDirectory(path)
    } catch (error) {
      throw dataDirectoryError(path, error)
    }
    return this.#directory.path
  }

  /** Marks the store as this node's once the engine has opened it. Returns its number, which is `number` if it had none. */
  claim(number: number): number {
    const { dataPath, hostId } = this.#context
    this.#marker = markerIdentity(dataPath)
    const stored = readStoreIdentity(dataPath)
    this.#identity = stored ?? { node: hostId, cluster: null, number }
    if (stored === null) writeStoreIdentity(this.pin(), this.#identity, this.#context)
    return this.#identity.number
  }

  recordCluster(cluster: string | null): void {
    if (this.#identity === null || cluster === null || cluster === this.#identity.cluster) return
    this.#identity = { ...this.#identity, cluster }
    writeStoreIdentity(this.pin(), this.#identity, this.#context)
  }

  change(): StoreChange | null {
    const { dataPath: pinned, hostId } = this.#context
    const dataPath = ordinaryPaths(pinned)
    if (isExchanged(pinned) || isOtherId(hostId, this.#namedNode())) return { type: 'exchanged', path: dataPath }
    const marker = markerIdentity(dataPath)
    if (marker === null || marker === this.#marker) return null
    if (marker !== MISSING) return { type: 'exchanged', path: storePath(dataPath) }
    return this.#identity === null ? null : { type: 'deleted' }
  }

  close(): void {
    this.#directory?.close()
  }

  /** A copy over the directory's files changes no inode. */
  #namedNode(): string {
    try {
      return idIn(readSmallFile(join(this.#context.dataPath, FORMAT_FILE))) ?? ''
    } catch {
      return ''
    }
  }
}

/**
 * A hard link to the store's durable marker, outside the store. It costs no write, and still has the number of the last
 * acknowledged batch after `store/` was replaced by an older copy.
 */
const MARKER = 'durable'

export function linkedBatch(dataPath: string): number {
  if (!existsSync(join(dataPath, MARKER))) return 0
  const marker = new DurableMarker(join(dataPath, MARKER))
  marker.close()
  return marker.number ?? 0
}

export function linkMarker(dataPath: string): void {
  unlinkMarker(dataPath)
  try {
    linkSync(join(storePath(dataPath), MARKER), join(dataPath, MARKER))
  } catch {
    // The store is on another file system, or on one without links. The node record has an older number.
  }
}

export function unlinkMarker(dataPath: string): void {
  rmSync(join(dataPath, MARKER), { force: true })
}

/** Identifies the store's marker file: see {@link identityAt}. An open engine keeps its inode from being reused. */
function markerIdentity(dataPath: string): string | null {
  return identityAt(join(storePath(dataPath), MARKER))
}
