import { parentPort, workerData } from 'node:worker_threads'
import binding, { type Columns } from 'rocksdb/binding.js'
import type { Scan } from '../engine.ts'
import { withIterator } from './database.ts'

type Request = Scan & { family: string }

/**
 * The most rows and bytes that a RocksDB cursor reads ahead at once. Preloading into the block cache reads this much
 * past the requested keys, because the cursor will too.
 */
const STEP_ROWS = 128
const STEP_BYTES = 64 * 1024

const database = binding.db_init(workerData.handle)
const columns = binding.db_open(database, {}, () => {}) as Columns

/** Iterates over a key range, which loads its blocks into RocksDB's block cache. */
function walk({ family, start, end, keysMax, bytesMax }: Request): void {
  const options = {
    column: columns[family]!,
    fillCache: true,
    keys: false,
    highWaterMarkBytes: STEP_BYTES,
    gte: start,
    lt: end,
  }
  withIterator({ binding, database }, options, (iterator) => {
    for (let keys = 0, bytes = 0; ;) {
      const { rows, finished } = binding.iterator_nextv_sync(iterator, STEP_ROWS)
      if (finished || keys >= keysMax || bytes >= bytesMax) return
      keys += rows.length / 2
      for (let at = 1; at < rows.length; at += 2) bytes += rows[at]!.length
    }
  })
}

// The prefetch thread replies once to each request, in order. A null request ends the thread.
parentPort?.on('message', (request: Request | null) => {
  if (request === null) return parentPort?.close()
  try {
    walk(request)
  } catch {
    // A failed prefetch is ignored, because the real read that follows hits the same error and reports it.
  }
  parentPort?.postMessage(null)
})
