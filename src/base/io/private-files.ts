/**
 * Keeps files with secrets from other users. The umask is not used for this: it belongs to the whole process, which may
 * be a program that embeds the broker, and it would also close the unix socket listeners to their clients.
 */
import { chmodSync, fchmodSync, fstatSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'

const GROUP_AND_OTHERS = 0o077

/**
 * Removes all access of the group and of other users from `path`. If `path` is a directory that cannot be changed, such
 * as the mount point of another user's volume, its entries are changed instead. It never throws.
 * @returns false if something stays accessible
 */
export function makePrivate(path: string): boolean {
  if (process.platform === 'win32' || restrict(path)) return true
  try {
    // Symbolic links are not followed here, because another user may have created them.
    const entries = readdirSync(path, { withFileTypes: true }).filter((entry) => !entry.isSymbolicLink())
    return entries.map(({ name }) => restrict(join(path, name))).every(Boolean)
  } catch {
    return false
  }
}

/** Makes standard output private if the shell has redirected it to a file, which it creates with the umask's mode. */
export function makeStdoutPrivate(): void {
  try {
    const stats = fstatSync(1)
    if (stats.isFile()) fchmodSync(1, stats.mode & 0o7777 & ~GROUP_AND_OTHERS)
  } catch {
    // The file belongs to another user, who has chosen its mode.
  }
}

function restrict(path: string): boolean {
  try {
    const stats = statSync(path, { throwIfNoEntry: false })
    if (stats === undefined || (stats.mode & GROUP_AND_OTHERS) === 0) return true
    chmodSync(path, stats.mode & 0o7777 & ~GROUP_AND_OTHERS)
    // Some file systems, such as CIFS, accept the call and keep their fixed mode.
    return (statSync(path).mode & GROUP_AND_OTHERS) === 0
  } catch {
    return false
  }
}
