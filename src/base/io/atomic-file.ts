/** Writes files so that a reader, or a crash, never sees part of one. */
import { randomBytes } from 'node:crypto'
import { chmodSync, chownSync, realpathSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { syncDirectory } from './sync-directory.ts'

/** Replaces a file, or the target of a link. It keeps the mode and the owner, so that the node can still read it. */
export function replaceAtomically(path: string, content: string | Uint8Array): void {
  const target = realpathSync(path)
  const { mode, uid, gid } = statSync(target)
  withTemporary(dirname(target), content, 0o600, (temporary) => {
    try {
      chownSync(temporary, uid, gid)
    } catch (error) {
      // Only root may give a file away. The owner does not matter if every user can read it.
      if ((mode & 0o004) === 0) throw error
    }
    chmodSync(temporary, mode & 0o777)
    renameSync(temporary, target)
  })
  syncDirectory(dirname(target))
}

/** Writes and flushes a temporary file, which `use` renames or links. */
export function withTemporary(
  directory: string,
  content: string | Uint8Array,
  mode: number,
  use: (path: string) => void,
): void {
  const path = join(directory, `.flockmq-${randomBytes(6).toString('hex')}.tmp`)
  try {
    writeFileSync(path, content, { flag: 'wx', mode, flush: true })
    use(path)
  } finally {
    rmSync(path, { force: true })
  }
}
