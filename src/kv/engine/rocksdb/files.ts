import { readdir, stat } from 'node:fs/promises'
import { basename, join } from 'node:path'
import type { FamilyFiles, Manifest } from './manifest.ts'
import { headroomBytesMax, type TuningOptions } from './tuning.ts'

/** What the files of a RocksDB database occupy. */
export interface DatabaseFiles {
  families: Record<string, FamilyFiles>
  /** The number of SST files, including obsolete ones that a cursor keeps open. */
  files: number
  /** The size of the write-ahead log. */
  logBytes: number
  /**
   * The free space that the compactions of one family may need. A universal compaction copies a whole family before it
   * deletes anything, and a leveled one a part. What running compactions have already written is subtracted.
   */
  compactionBytes: number
}

export const NO_FILES: DatabaseFiles = { families: {}, files: 0, logBytes: 0, compactionBytes: 0 }

export async function readDatabaseFiles(
  directory: string,
  manifest: Manifest,
  tuning: TuningOptions,
): Promise<DatabaseFiles> {
  const names = await readdir(directory)
  const sizeOf = async (files: string[]): Promise<number> => {
    let bytes = 0
    // RocksDB may have deleted a file since it was listed.
    for (const name of files) bytes += (await stat(join(directory, name)).catch(() => null))?.size ?? 0
    return bytes
  }
  // A refresh takes seven file operations, and each wakes two threads.
  const manifests = names.filter((name) => name.startsWith('MANIFEST-'))
  const isUnchanged =
    manifests.join() === basename(manifest.path) && (await sizeOf(manifests)) === manifest.end()?.offset
  if (!isUnchanged) await manifest.refresh()
  const families = manifest.families() ?? {}
  const logBytes = await sizeOf(names.filter((name) => name.endsWith('.log')))
  const largest = Math.max(
    0,
    ...Object.entries(families).map(([name, { bytes }]) => Math.min(bytes, headroomBytesMax(tuning, name))),
  )
  const tables = names.filter((name) => name.endsWith('.sst'))
  const files = tables.length
  if (largest === 0) return { families, files, logBytes, compactionBytes: 0 }
  const unfinished = tables.filter((name) => !manifest.has(Number.parseInt(name, 10)))
  return { families, files, logBytes, compactionBytes: Math.max(0, largest - (await sizeOf(unfinished))) }
}
