/** Writes keys, certificates and secrets so that a reader, or a crash, never sees part of a file. */
import { linkSync, lstatSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { replaceAtomically, withTemporary } from '../base/io/atomic-file.ts'
import { syncDirectory } from '../base/io/sync-directory.ts'
import { describeFileError } from '../base/io/text-file.ts'
import { CommandError, EXIT, usageError } from './exit.ts'

export interface NewFile {
  name: string
  text: string | Uint8Array
  /** Lets other users read the file. */
  isPublic?: boolean
}

/**
 * Creates all files or none, and returns their paths. It overwrites nothing.
 * @param advice what to do if one of them exists
 */
export function createFiles(directory: string, files: readonly NewFile[], advice: string): string[] {
  const created: string[] = []
  let path = directory
  try {
    mkdirSync(directory, { recursive: true })
    const names = files.map(({ name }) => name)
    const existing = names.filter((name) => lstatSync(join(directory, name), { throwIfNoEntry: false }))
    if (existing.length > 0) {
      throw usageError(`"${directory}" already contains ${existing.join(', ')}: ${advice}. Nothing was written`)
    }
    for (const { name, text, isPublic } of files) {
      path = join(directory, name)
      withTemporary(directory, text, isPublic ? 0o644 : 0o600, (temporary) => linkNew(temporary, path))
      created.push(path)
    }
    syncDirectory(directory)
    return created
  } catch (error) {
    if (error instanceof CommandError) throw error
    for (const each of created) rmSync(each, { force: true })
    const exists = (error as NodeJS.ErrnoException).code === 'EEXIST'
    const reason = exists ? 'a file of that name exists' : describeFileError(error)
    throw new CommandError(EXIT.failed, `Cannot create "${path}": ${reason}`, { cause: error })
  }
}

export function replaceFile(path: string, text: string): void {
  try {
    replaceAtomically(path, text)
  } catch (error) {
    throw new CommandError(EXIT.failed, `Cannot replace "${path}": ${describeFileError(error)}`, { cause: error })
  }
}

/** Gives a file a name that must not exist. Without hard links, as on FAT, an empty file reserves the name first. */
function linkNew(temporary: string, path: string): void {
  try {
    linkSync(temporary, path)
  } catch {
    writeFileSync(path, '', { flag: 'wx' })
    renameSync(temporary, path)
  }
}
