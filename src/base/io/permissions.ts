/** Explains a denied file access: which file is in the way, who owns it, and what to do. */
import { accessSync, constants, existsSync, readlinkSync, realpathSync, statSync } from 'node:fs'
import { userInfo } from 'node:os'
import { dirname, resolve, sep } from 'node:path'
import { errorMessage } from '../errors.ts'
import { ordinaryPaths } from '../text/pinned-paths.ts'
import { shellQuote } from '../text/shell-quote.ts'

const { R_OK, W_OK, X_OK } = constants
const DENIED = 'permission denied'
const LINKS_MAX = 40
/** These calls change a directory, whatever the permissions of the file that they name. */
const DIRECTORY_CALLS = ['rename', 'unlink', 'rmdir', 'mkdir']

export function isPermissionError(error: unknown): boolean {
  const code = (error as NodeJS.ErrnoException | null | undefined)?.code
  return code === 'EACCES' || code === 'EPERM'
}

/** Returns an error's message, or the explanation if it is a denied file access. */
export function explainedMessage(error: unknown): string {
  return isDeniedFile(error) ? describeDenial(error) : errorMessage(error)
}

export function isDeniedFile(error: unknown): boolean {
  return isPermissionError(error) && (error as NodeJS.ErrnoException).path !== undefined
}

/**
 * Describes a permission error. It names only paths that exist, so it never repeats a secret that was given as a path.
 * @param tree a directory that should belong to this process's user as a whole
 */
export function describeDenial(error: unknown, tree?: string): string {
  const { path, syscall = '' } = error as NodeJS.ErrnoException
  const self = process.getuid?.()
  if (path === undefined || self === undefined) return DENIED
  try {
    const named = resolve(ordinaryPaths(path))
    const file = obstacleOf(DIRECTORY_CALLS.includes(syscall) ? dirname(named) : named)
    const { uid, mode } = statSync(file)
    const owner = `"${file}" belongs to user ${userName(uid)} with mode ${(mode & 0o7777).toString(8).padStart(4, '0')}`
    const remedy = remedyFor(file, self, tree && ordinaryPaths(tree))
    return `${DENIED}: ${owner}, and this process runs as user ${userName(self)}; ${remedy}`
  } catch {
    // The file has disappeared since the error.
    return DENIED
  }
}

/** Returns the file itself if it can be reached, and otherwise the last directory on the way that can. */
function obstacleOf(path: string, links = 0): string {
  if (existsSync(path) || dirname(path) === path) return path
  try {
    if (links < LINKS_MAX) return obstacleOf(resolve(realpathSync(dirname(path)), readlinkSync(path)), links + 1)
  } catch {
    // The path is not a symbolic link.
  }
  return obstacleOf(dirname(path), links)
}

function remedyFor(file: string, self: number, tree: string | undefined): string {
  const stats = statSync(file)
  const [user, owner] = [userName(self), userName(stats.uid)]
  const needed = R_OK | W_OK | (stats.isDirectory() ? X_OK : 0)
  if (stats.uid === self && self !== 0 && ((stats.mode >> 6) & needed) !== needed)
    return `run \`chmod u+rwX ${shellQuote(file)}\``
  if (stats.uid === self || allows(file, needed))
    return "check the file's attributes (lsattr), its file system, and restrictions such as SELinux or AppArmor"
  if (tree !== undefined && isWithin(file, tree)) {
    // `chown -R` follows no symbolic link.
    const root = isWithin(realpathSync(file), realpathSync(tree)) ? tree : file
    return `run \`sudo chown -R ${user} ${shellQuote(realpathSync(root))}\` if the node is to run as ${user}, or run this command as ${owner}`
  }
  // A directory such as /var/lib or /root must not be given away.
  if (stats.isDirectory())
    return `give ${user} access to that directory, use another path, or run this command as ${owner}`
  return `run \`sudo chown ${user} ${shellQuote(file)}\` if the file is meant for ${user}, or run this command as ${owner}`
}

function isWithin(path: string, directory: string): boolean {
  return (path + sep).startsWith(directory + sep)
}

function allows(path: string, mode: number): boolean {
  try {
    accessSync(path, mode)
    return true
  } catch {
    return false
  }
}

/** Node.js can look up only this process's own user. Any other is shown by its number, which `chown` accepts too. */
function userName(uid: number): string {
  if (uid === 0) return 'root'
  try {
    const own = userInfo()
    if (own.uid === uid) return own.username
  } catch {
    // A container may run as a user without a name.
  }
  return String(uid)
}
