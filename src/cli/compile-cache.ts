import { hash } from 'node:crypto'
import { lstatSync, mkdirSync, readdirSync, rmSync } from 'node:fs'
import { enableCompileCache } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/**
 * These run a node, which would keep 8 MiB of the cache in memory. It also loads modules weeks after its start, when the
 * system may have cleaned the temporary directory, and another user may have put theirs in its place.
 */
const UNCACHED = ['start', 'cluster']

/**
 * Lets later commands reuse the code that V8 compiles for this one. Node.js runs what it finds in the cache, and all users
 * share its default directory. So the cache is in a directory that only this user can write to, or there is none.
 * Node.js never deletes from it, so only the code of this installation and this version of Node.js is kept.
 */
export function cacheCompiledCode(command = ''): void {
  const { NODE_COMPILE_CACHE, NODE_DISABLE_COMPILE_CACHE } = process.env
  if (UNCACHED.includes(command) || NODE_COMPILE_CACHE || NODE_DISABLE_COMPILE_CACHE || !process.geteuid) return
  const user = process.geteuid()
  const directory = join(tmpdir(), `flockmq-compile-cache-${user}`)
  const own = hash('sha256', process.version + import.meta.url).slice(0, 16)
  try {
    // `recursive` would create a missing /tmp for this user alone.
    if (!lstatSync(directory, { throwIfNoEntry: false })) mkdirSync(directory, { mode: 0o700 })
    const found = lstatSync(directory)
    if (!found.isDirectory() || found.uid !== user || (found.mode & 0o077) !== 0) return
    for (const name of readdirSync(directory)) if (name !== own) rmSync(join(directory, name), { recursive: true })
    enableCompileCache(join(directory, own))
  } catch {
    // A container may have no writable temporary directory. The command only starts more slowly there.
  }
}
