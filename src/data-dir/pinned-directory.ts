import { closeSync, fstatSync, openSync, type Stats, statSync } from 'node:fs'
import { ordinaryPaths, registerPinnedPath } from '../base/text/pinned-paths.ts'

/**
 * A directory that stays the same when another one is mounted or moved onto its path. A node that wrote by the ordinary
 * path would then overwrite the other directory's files, and RocksDB would delete the files that it does not know.
 * Only Linux has such paths. Elsewhere, `path` is the ordinary one.
 */
export class PinnedDirectory {
  /** Valid in this process until {@link close}. */
  readonly path: string
  #fd: number | null = null

  constructor(path: string) {
    this.path = path
    if (process.platform !== 'linux') return
    this.#fd = openSync(path, 'r')
    const pinned = `/proc/self/fd/${this.#fd}`
    if (identityAt(pinned) !== identityOf(fstatSync(this.#fd))) return
    this.path = pinned
    registerPinnedPath(pinned, path)
  }

  close(): void {
    if (this.#fd !== null) closeSync(this.#fd)
    this.#fd = null
  }
}

/** Whether the ordinary path of a pinned directory now leads to another directory, or to none. */
export function isExchanged(pinned: string): boolean {
  const [own, current] = [identityAt(pinned), identityAt(ordinaryPaths(pinned))]
  return own !== null && current !== null && own !== current
}

export const MISSING = 'missing'

/** Returns a file's device and inode, {@link MISSING}, or null after an error that proves neither. */
export function identityAt(path: string): string | null {
  try {
    return identityOf(statSync(path))
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ENOENT' ? MISSING : null
  }
}

export function identityOf({ dev, ino }: Stats): string {
  return `${dev}:${ino}`
}
