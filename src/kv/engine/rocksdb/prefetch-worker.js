// @ts-check
import { parentPort, workerData } from 'node:worker_threads'
import binding from 'rocksdb/binding.js'

/** @typedef {import('../engine.ts').Scan & { family: string }} Request */

/** The largest read-ahead of `cursor.ts`. A cursor may read this much beyond the requested keys. */
const STEP_ROWS = 128
const STEP_BYTES = 64 * 1024

const database = binding.db_init(workerData.handle)
const columns = /** @type {import('rocksdb/binding.js').Columns} */ (binding.db_open(database, {}, () => {}))

/**
 * Iterates over the keys, which loads their blocks into the cache.
 * @param {Request} request
 */
function walk({ family, start, end, keysMax, bytesMax }) {
  const iterator = binding.iterator_init(database, {
    column: /** @type {import('rocksdb/binding.js').Column} */ (columns[family]),
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
    fillCache: true,
    highWaterMarkBytes: STEP_BYTES,
    gte: start,
    lt: end,
  })
  try {
    for (let keys = 0, bytes = 0; ; ) {
      const { rows, finished } = binding.iterator_nextv_sync(iterator, STEP_ROWS)
      if (finished || keys >= keysMax || bytes >= bytesMax) return
      keys += rows.length / 2
      for (let at = 1; at < rows.length; at += 2) bytes += /** @type {Uint8Array} */ (rows[at]).length
    }
  } finally {
    binding.iterator_close(iterator)
  }
}

// Each request gets one reply, in order. A null request ends the thread.
parentPort?.on('message', (/** @type {Request | null} */ request) => {
  if (request === null) return parentPort?.close()
  try {
    walk(request)
  } catch {
    // The real read that follows hits the same error and reports it.
  }
  parentPort?.postMessage(null)
})
