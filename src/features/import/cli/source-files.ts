import { readdirSync, statSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { isAbsolute, join, resolve } from 'node:path'
import { readTextFileSync } from '../../../base/io/text-file.ts'
import type { SourceFiles } from '../conversion.ts'

/** Maximum size of all text files of one import together. */
const TEXT_BYTES_MAX = 64 * 1024 * 1024

/**
 * Gives access to the local files of the broker whose configuration is being imported.
 * @param root the directory that stands for `/` in absolute paths
 * @param bases the directories in which a relative path is looked for, in order
 */
export function sourceFiles(root: string | undefined, bases: readonly string[]): SourceFiles {
  let bytes = 0
  return {
    exists,
    hasIpv6: hasIpv6(),
    locate(written) {
      if (isAbsolute(written)) return root === undefined ? written : join(resolve(root), written)
      const candidates = bases.map((base) => resolve(base, written))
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

function hasIpv6(): boolean {
  try {
    return Object.values(networkInterfaces()).some((addresses) => addresses?.some(({ address }) => address === '::1'))
  } catch {
    // Some sandboxes do not allow listing the interfaces.
    return false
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
