/**
 * A hard link to the store's durable marker, outside the store. It costs no write, and still has the number of the last
 * acknowledged batch after `store/` was replaced by an older copy.
 */
import { existsSync, linkSync, rmSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import { DurableMarker } from '../../kv/engine/disk/durable-marker.ts'
import { storePath } from '../engine.ts'

const NAME = 'durable'

export function linkedBatch(dataPath: string): number {
  if (!existsSync(join(dataPath, NAME))) return 0
  const marker = new DurableMarker(join(dataPath, NAME))
  marker.close()
  return marker.number ?? 0
}

export function linkMarker(dataPath: string): void {
  rmSync(join(dataPath, NAME), { force: true })
  try {
    linkSync(join(storePath(dataPath), NAME), join(dataPath, NAME))
  } catch {
    // The store is on another file system, or on one without links. The node record has an older number.
  }
}

/** Returns the inode of the store's marker, -1 if the marker is missing, and null after any other error. */
export function markerInode(dataPath: string): Promise<number | null> {
  return stat(join(storePath(dataPath), NAME)).then(
    ({ ino }) => ino,
    ({ code }: NodeJS.ErrnoException) => (code === 'ENOENT' ? -1 : null),
  )
}
