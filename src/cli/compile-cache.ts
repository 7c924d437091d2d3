import { lstatSync, mkdirSync } from 'node:fs'
import { enableCompileCache } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/**
 * Lets later commands reuse the code that V8 compiles for this one. Node.js runs what it finds in the cache, and all users
 * share its default directory. So the cache is in a directory that only this user can write to, or there is none.
 */
export function cacheCompiledCode(): void {
  const { NODE_COMPILE_CACHE, NODE_DISABLE_COMPILE_CACHE } = process.env
  if (NODE_COMPILE_CACHE || NODE_DISABLE_COMPILE_CACHE || process.geteuid === undefined) return
  const user = process.geteuid()
  const directory = join(tmpdir(), `flockmq-compile-cache-${user}`)
  try {
    mkdirSync(directory, { recursive: true, mode: 0o700 })
    const found = lstatSync(directory)
    if (found.isDirectory() && found.uid === user && (found.mode & 0o077) === 0) enableCompileCache(directory)
  } catch {
    // A container may have no writable temporary directory. The command only starts more slowly there.
  }
}
