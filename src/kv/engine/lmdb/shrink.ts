import { mkdirSync, renameSync, rmSync, statfsSync } from 'node:fs'
import { join } from 'node:path'
import { syncDirectory } from '../../../base/io/sync-directory.ts'
import { diskSpace } from '../disk/disk-space.ts'
import { FORMAT, FORMAT_KEY } from '../disk/layout.ts'
import type { Environment } from './environment.ts'
import { readPages } from './pages.ts'
import { SCRUBBED_KEY } from './scrubber.ts'

const MIB = 1024 * 1024
/** The copy delays the start, so only a file with little data and much free space is worth it. */
const LIVE_BYTES_MAX = 512 * MIB
const FREE_BYTES_MIN = 64 * MIB
const FREE_SHARE_MIN = 3 / 4
const TRANSACTION_BYTES = 16 * MIB

/**
 * Replaces a database file that is mostly free pages by a compact copy, because LMDB never truncates its file. The
 * replacement is an atomic rename. No other thread may have the database open.
 * @returns the database, which was opened again if it was replaced
 */
export async function openShrunk(path: string, open: (path: string) => Environment): Promise<Environment> {
  const copyPath = join(path, 'copy')
  rmSync(copyPath, { recursive: true, force: true })
  const source = open(path)
  if (!isWorthShrinking(path, source)) return source
  try {
    mkdirSync(copyPath, { mode: 0o700 })
    await copy(source, open(copyPath))
  } catch {
    // The original is unchanged, and reads of it report any damage.
    rmSync(copyPath, { recursive: true, force: true })
    return source
  }
  await source.environment.close()
  // The recorded length would make the shorter file look truncated.
  rmSync(join(path, 'length'), { force: true })
  syncDirectory(path)
  renameSync(join(copyPath, 'data.mdb'), join(path, 'data.mdb'))
  syncDirectory(path)
  rmSync(copyPath, { recursive: true })
  return open(path)
}

function isWorthShrinking(path: string, { environment, internal, databases }: Environment): boolean {
  const { fileBytes, freeBytes } = readPages(environment, databases)
  const liveBytes = fileBytes - freeBytes
  if (liveBytes > LIVE_BYTES_MAX || freeBytes < Math.max(FREE_BYTES_MIN, FREE_SHARE_MIN * fileBytes)) return false
  // A copy would drop what a later release has added.
  const { root } = environment.getStats() as { root: { entryCount: number } }
  if (root.entryCount !== databases.length + 1 || internal.get(FORMAT_KEY)?.readUInt32BE() !== FORMAT) return false
  return diskSpace(path, statfsSync(path)).freeBytes >= 2 * liveBytes + TRANSACTION_BYTES
}

async function copy(source: Environment, target: Environment): Promise<void> {
  try {
    const targets = [target.internal, ...target.databases]
    for (const [index, database] of [source.internal, ...source.databases].entries()) {
      const rows = database.getRange({ start: Buffer.of(0) })[Symbol.iterator]()
      for (let row = rows.next(); row.done !== true; ) {
        target.environment.transactionSync(() => {
          for (let bytes = 0; row.done !== true && bytes < TRANSACTION_BYTES; row = rows.next()) {
            const { key, value } = row.value
            targets[index]!.putSync(key, value, { append: true })
            bytes += key.length + value.length
          }
        })
      }
      if (entriesOf(targets[index]!) !== entriesOf(database)) throw new Error('the copy is incomplete')
    }
    // The copy numbers its transactions from the beginning.
    target.internal.removeSync(SCRUBBED_KEY)
  } finally {
    await target.environment.close()
  }
}

function entriesOf(database: Environment['internal']): number {
  return (database.getStats() as { entryCount: number }).entryCount
}
