import { readdirSync, statSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { isAbsolute, join, resolve, win32 } from 'node:path'
import { readTextFileSync } from '../../../base/io/text-file.ts'
import type { SourceFiles } from '../conversion.ts'

/** Maximum size of all text files of one import together. */
const TEXT_BYTES_MAX = 64 * 1024 * 1024
/** The start of an absolute path of Windows: a drive, a share, or the root of the current drive. */
const WINDOWS_ROOT = /^([a-z]:[\\/]|\\)/i

/**
 * Gives access to the local files of the broker whose configuration is being imported.
 * @param root the directory that stands for `/`, or for the drive or share of Windows, in absolute paths
 * @param bases the directories in which a relative path is looked for, in order
 */
export function sourceFiles(root: string | undefined, bases: readonly string[]): SourceFiles {
  let bytes = 0
  return {
    exists,
    interfaces: listInterfaces(),
    locate(written) {
      if (root !== undefined && WINDOWS_ROOT.test(written)) {
        const path = win32.normalize(written)
        return findWindowsPath(resolve(root), path.slice(win32.parse(path).root.length))
      }
      if (isAbsolute(written)) return root === undefined ? written : join(resolve(root), written)
      const candidates = bases.map((base) => resolve(base, written))
      if (written.includes('\\') && !WINDOWS_ROOT.test(written))
        candidates.push(...bases.map((base) => findWindowsPath(resolve(base), written)))
      return candidates.find(exists) ?? candidates.at(-1)!
    },
    list: (directory) => readdirSync(directory),
    read(path) {
      const text = readTextFileSync(path, TEXT_BYTES_MAX)
      if ((bytes += text.length) <= TEXT_BYTES_MAX) return text
      throw new Error(`the files of this import are together larger than ${TEXT_BYTES_MAX} bytes`)
    },
  }
}

/** Follows a relative path as Windows does: either slash separates its names, and their case does not matter. */
function findWindowsPath(base: string, path: string): string {
  return path.split(/[\\/]/).reduce((directory, name) => {
    if (exists(join(directory, name)) || !exists(directory)) return join(directory, name)
    return join(directory, namesIn(directory).find((each) => each.toLowerCase() === name.toLowerCase()) ?? name)
  }, base)
}

function namesIn(directory: string): string[] {
  try {
    return readdirSync(directory)
  } catch {
    // Reading the file later reports the cause.
    return []
  }
}

function listInterfaces(): SourceFiles['interfaces'] {
  try {
    return new Map(
      Object.entries(networkInterfaces()).map(([name, own = []]) => [name, own.map(({ address }) => address)]),
    )
  } catch {
    // Some sandboxes do not allow listing the interfaces.
    return new Map()
  }
}

function exists(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) !== undefined
  } catch {
    // Assume that the file exists: it may be in a directory that this user has no permission to search. Reading the
    // file later reports the real cause.
    return true
  }
}
