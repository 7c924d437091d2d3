import { type Database, open, type RootDatabase } from 'lmdb'
import { INTERNAL_FAMILY } from './layout.ts'

/** Maximum number of concurrent LMDB read transactions. */
const READERS_MAX = 4_096
/**
 * Makes each transaction read its free pages from the file. By default, lmdb 3.5 keeps their list in memory and saves
 * only the parts that it has marked as changed, but it misses the pages of a value that is deleted in the transaction
 * that wrote it. The stale records can fail a later commit, and the scrubber relies on them. Each commit also verifies
 * the whole list in memory, which takes tens of milliseconds after scattered deletions.
 */
const EXACT_FREE_LISTS = { maxFreeSpaceToRetain: 0 }

export interface Environment {
  environment: RootDatabase
  /** The LMDB database that holds the engine's internal keys. */
  internal: Database<Buffer, Buffer>
  /** One LMDB database per column family, in the order of FAMILIES. */
  databases: Database<Buffer, Buffer>[]
}

/**
 * Opens or creates the LMDB environment. Threads of one process that open the same path share it.
 *
 * A commit returns only after two disk syncs: first its data pages, then LMDB's meta page. The option `overlappingSync`
 * is off, because it would let a commit return before those syncs.
 *
 * `mapBytes` is the size of the memory map, which takes address space rather than memory. It should be large, so that
 * the map rarely has to grow.
 * @param path the database directory
 */
export function openEnvironment(
  path: string,
  { mapBytes, families }: { mapBytes: number; families: readonly string[] },
): Environment {
  const binary = { keyEncoding: 'binary', encoding: 'binary', cache: false } as const
  const environment = open({
    path,
    noSubdir: false,
    mapSize: mapBytes,
    maxDbs: families.length + 2,
    maxReaders: READERS_MAX,
    overlappingSync: false,
    eventTurnBatching: false,
    ...EXACT_FREE_LISTS,
    ...binary,
  })
  const database = (name: string) => environment.openDB<Buffer, Buffer>({ name, ...binary })
  const databases = families.map(database)
  return { environment, internal: database(INTERNAL_FAMILY), databases }
}
