import { setImmediate as nextTurn } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'
import binding, { type Columns } from 'rocksdb/binding.js'
import { readDurable } from '../disk/durable-marker.ts'
import { encodeNumber, LAST_BATCH_KEY } from '../disk/layout.ts'
import { StorageWorker, type StorageWorkerData } from '../disk/storage-worker.ts'
import { RocksBatchWriter } from './batch-writer.ts'
import { corruptionOf } from './corruption.ts'
import { INTERNAL_FAMILY, STATE_FLUSHES } from './layout.ts'
import { Padding } from './padding.ts'
import { ballastBytes, COLUMN_NAMES, type TuningOptions } from './tuning.ts'

interface RocksWorkerData extends StorageWorkerData {
  handle: bigint
  state: Int32Array
  tuning: TuningOptions
  tolerant: boolean
}

const { handle, state, families, tuning, tolerant, markerPath } = workerData as RocksWorkerData
/** The storage worker shares the main thread's database through its handle. */
const database = binding.db_init(handle)
const columns = binding.db_open(database, {}, () => {}) as Columns

/** Between its groups, this writer also flushes the families that `LogLimit` names. */
class FlushingWriter extends RocksBatchWriter {
  #closed = false
  readonly #padding = new Padding(database, async () => {
    await nextTurn()
    if (this.#closed) throw new Error('the database is closed')
  })

  override writeGroup(group: Uint8Array, first: number, sync: boolean): void {
    super.writeGroup(group, first, sync)
    const due = Atomics.exchange(state, STATE_FLUSHES, 0)
    if (due !== 0) this.#flush(due)
  }

  /** A tolerant engine opens without the internal keys. The logs were verified, so the marker has the last batch. */
  override getInternal(key: Uint8Array): Uint8Array | undefined {
    try {
      return super.getInternal(key)
    } catch (error) {
      const durable = readDurable(markerPath)
      if (!tolerant || durable === null || corruptionOf(error) === null) throw error
      return LAST_BATCH_KEY.equals(key) ? encodeNumber(durable) : undefined
    }
  }

  override putInternal(key: Uint8Array, value: Uint8Array): void {
    try {
      super.putInternal(key, value)
    } catch (error) {
      // A compaction has met damage, so the first group fails too, which the engine handles.
      if (corruptionOf(error) === null) throw error
    }
  }

  override close(): void {
    this.#closed = true
  }

  /** Errors are ignored: RocksDB's own limit still bounds the log, and the next group reports a failed disk. */
  #flush(due: number): void {
    for (const [i, name] of COLUMN_NAMES.entries()) {
      if (due & (1 << i)) this.#padding.fillMemtables(columns[name]!, ballastBytes(tuning, name)).catch(() => {})
    }
  }
}

const written = { internal: columns[INTERNAL_FAMILY]!, families: families.map((name) => columns[name]!) }
if (parentPort !== null) new StorageWorker(parentPort, new FlushingWriter(database, written, state), workerData)
