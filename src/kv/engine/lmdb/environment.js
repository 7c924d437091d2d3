// @ts-check
import { open } from 'lmdb'
import { OWN_FAMILY } from './layout.js'
import { Tree } from './tree.js'

/** Maximum number of concurrent read transactions. Cursors that share one count once. */
const READERS_MAX = 4_096

/**
 * Opens or creates the LMDB environment. Threads of one process that open the same path share it.
 *
 * A commit waits for two syncs: its data pages, then the meta page. `overlappingSync` is off because it would return
 * earlier. `mapBytes` is address space, not memory. It should be large, so that the map rarely has to grow during
 * reads.
 * @param {string} path the database directory
 * @param {{ mapBytes: number, families: readonly string[] }} options
 */
export function openEnvironment(path, { mapBytes, families }) {
  const binary = /** @type {const} */ ({ keyEncoding: 'binary', encoding: 'binary', cache: false })
  const environment = open({
    path,
    noSubdir: false,
    mapSize: mapBytes,
    maxDbs: families.length + 2,
    maxReaders: READERS_MAX,
    overlappingSync: false,
    eventTurnBatching: false,
    ...binary,
  })
  const database = (/** @type {string} */ name) =>
    /** @type {import('lmdb').Database<Buffer, Buffer>} */ (environment.openDB({ name, ...binary }))
  const databases = families.map(database)
  return { environment, own: database(OWN_FAMILY), databases, trees: databases.map((each) => new Tree(each)) }
}
