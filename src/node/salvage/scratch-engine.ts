import type { Engine } from '../../kv/engine/engine.ts'
import { whyUnsupported } from '../../kv/engine/rocksdb/platform.ts'

const MEBIBYTE = 2 ** 20
/** These sizes also turn off the large memtables and the compression of streams. */
const TUNING = { memtableBytes: 31 * MEBIBYTE, cacheBytes: 16 * MEBIBYTE, readCacheBytes: 4 * MEBIBYTE, threads: 3 }

/** Creates a database in `path` with the engine that runs on this platform, whichever engine wrote the damaged one. */
export async function openScratchEngine(path: string): Promise<Engine> {
  // A failed write also rejects, which ends the command.
  const options = { path, hangMs: 3_600_000, fatal: () => {} }
  if ((await whyUnsupported()) !== null)
    return await (await import('../../kv/engine/lmdb/engine.ts')).LmdbEngine.open(options)
  return await (await import('../../kv/engine/rocksdb/engine.ts')).RocksEngine.open({ ...options, tuning: TUNING })
}
