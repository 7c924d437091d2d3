import { constants, copyFileSync, mkdirSync, readdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { isEnvironmentError } from '../disk/errors.ts'
import { Manifest } from './manifest.ts'

/**
 * Builds a database in `to` that has the contents of the one in `from`, and can be opened without changing that. The
 * binding has no read-only mode, and opening a database deletes every file that its MANIFEST does not list.
 *
 * Table files are immutable, so they are linked. Unlisted ones are left out, because RocksDB could reuse their names.
 */
export async function copyToScratch(from: string, to: string): Promise<void> {
  mkdirSync(to, { recursive: true, mode: 0o700 })
  const manifest = new Manifest(from)
  // RocksDB reports a damaged MANIFEST when it opens the copy.
  await manifest.refresh().catch((error: unknown) => {
    if (isEnvironmentError(error)) throw error
  })
  for (const name of readdirSync(from)) {
    const isTable = name.endsWith('.sst')
    if (
      isTable
        ? !manifest.has(Number.parseInt(name, 10))
        : !/^(CURRENT|IDENTITY|lengths|MANIFEST-\d+|\d+\.log)$/.test(name)
    )
      continue
    // Windows allows symbolic links only with a privilege.
    if (isTable && process.platform !== 'win32') symlinkSync(join(from, name), join(to, name))
    else copyFileSync(join(from, name), join(to, name), constants.COPYFILE_FICLONE)
  }
}
