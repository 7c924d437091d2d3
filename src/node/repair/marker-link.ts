/**
 * A hard link to the store's durable marker, outside the store. It costs no write, and still has the number of the last
 * acknowledged batch after `store/` was replaced by an older copy.
 */
import { existsSync, linkSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { DurableMarker } from '../../kv/engine/disk/durable-marker.ts'
import { identityAt } from '../data-dir/pinned-directory.ts'
import { storePath } from '../engine.ts'

const NAME = 'durable'

export function linkedBatch(dataPath: string): number {
  if (!existsSync(join(dataPath, NAME))) return 0
  const marker = new DurableMarker(join(dataPath, NAME))
  marker.close()
  return marker.number ?? 0
}

export function linkMarker(dataPath: string): void {
  unlinkMarker(dataPath)
  try {
    linkSync(join(storePath(dataPath), NAME), join(dataPath, NAME))
  } catch {
    // The store is on another file system, or on one without links. The node record has an older number.
  }
}

export function unlinkMarker(dataPath: string): void {
  rmSync(join(dataPath, NAME), { force: true })
}

/** Identifies the store's marker file: see {@link identityAt}. An open engine keeps its inode from being reused. */
export function markerIdentity(dataPath: string): string | null {
  return identityAt(join(storePath(dataPath), NAME))
}
