import { BrokerError } from '../../src/base/errors.ts'
import type { RecordStore } from '../../src/kv/client/record-store.ts'
import { MemoryEngine } from '../../src/kv/engine/memory/engine.ts'
import type { Reader } from '../../src/kv/range/coprocessor.ts'
import { applyRecordCommand } from '../../src/kv/records/apply.ts'
import type {
  RecordAppend,
  RecordCommand,
  RecordWrite,
  RecordWriteOptions,
  RecordWriteResult,
} from '../../src/kv/records/index.ts'
import { checkRecordCommand } from '../../src/kv/records/limits.ts'
import { LocalRecords } from '../../src/kv/records/local-records.ts'

/** A record store for tests. It runs the real state machine and limits on a memory engine, without replication. */
export class MemoryRecords extends LocalRecords implements RecordStore {
  /** Set this to false to simulate a closed feature gate. */
  writable = true
  readonly #engine = new MemoryEngine()
  readonly reader: Reader = {
    get: (key) => this.#engine.get('cluster', key),
    cursor: (bounds = {}) => this.#engine.cursor('cluster', bounds),
  }

  constructor() {
    super()
    this.setLoaded(true)
  }

  /** Simulates the loss of the local replica, or its arrival by snapshot. */
  setLoaded(loaded: boolean): void {
    this.attach(loaded ? this.reader : null)
  }

  async sync(): Promise<void> {}

  async write(
    writes: readonly RecordWrite[],
    { onConflict, countMax }: RecordWriteOptions = {},
  ): Promise<RecordWriteResult> {
    return this.#run({ type: 'write-records', writes, skipConflicts: onConflict === 'skip', countMax })
  }

  async append(entries: readonly RecordAppend[], keep: number): Promise<void> {
    this.#run({ type: 'append-records', entries, keep })
  }

  #run(command: RecordCommand): RecordWriteResult {
    checkRecordCommand(command)
    if (!this.writable) throw new BrokerError('UNAVAILABLE', 'The cluster has not formed')
    const { writes, result } = applyRecordCommand(command, this.reader)
    this.#engine.apply({ writes: writes.map((write) => ({ family: 'cluster', write })), sync: false })
    if (this.loaded) this.applied(writes)
    return result
  }
}
