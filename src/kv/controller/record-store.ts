import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import { gateClosed } from '../../cluster/feature-gates.ts'
import type { RecordStore } from '../client/record-store.ts'
import type { MetaObserver } from '../meta/index.ts'
import type {
  RecordAppend,
  RecordCommand,
  RecordKey,
  RecordListener,
  RecordPage,
  RecordScan,
  RecordTable,
  RecordWrite,
  RecordWriteOptions,
  RecordWriteResult,
  StoredRecord,
} from '../records/index.ts'
import { checkRecordCommand } from '../records/limits.ts'
import type { MetaRanges } from './bootstrap.ts'

/** The meta range is never split, so any key routes to it. */
const ANY_KEY = new Uint8Array(1)
/**
 * Maximum time in ms that a read or write of users, roles or similar records waits for this node to be ready. The node
 * may still be registering with the cluster or catching up with the leader.
 */
const CATCH_UP_MS_MAX = 5_000

export interface MetaRecordStoreOptions {
  meta: Pick<MetaRanges, 'mutate' | 'query'>
  local: MetaObserver
  /**
   * Whether this node's registration with the cluster has been applied to the local replica of the cluster metadata.
   */
  isRegistered(): boolean
  clock: Clock
}

/**
 * Stores records such as users and roles in the Raft range that holds the cluster metadata. Reads use this node's
 * replica, and writes go through the range's leader.
 */
export class MetaRecordStore implements RecordStore {
  readonly #options: MetaRecordStoreOptions

  constructor(options: MetaRecordStoreOptions) {
    this.#options = options
  }

  get loaded(): boolean {
    return this.#options.local.records.loaded
  }

  get writable(): boolean {
    return this.#options.local.state.isOpen('users')
  }

  get(key: RecordKey): StoredRecord | null {
    return this.#options.local.records.get(key)
  }

  getMany(keys: readonly RecordKey[]): (StoredRecord | null)[] {
    return this.#options.local.records.getMany(keys)
  }

  scan(scan: RecordScan): RecordPage {
    return this.#options.local.records.scan(scan)
  }

  count(table: RecordTable, tenant?: string): number {
    return this.#options.local.records.count(table, tenant)
  }

  watch(listener: RecordListener): () => void {
    return this.#options.local.records.watch(listener)
  }

  async sync(): Promise<void> {
    const { meta, local } = this.#options
    // During a rolling upgrade, older nodes do not understand the `records-revision` query. The feature gate `users` is
    // enabled once all nodes do. A lagging replica may still show the gate as disabled, so catch up with the leader and
    // check again.
    if (!this.writable) {
      const { revision } = await meta.query(ANY_KEY, { type: 'setting', section: 'users', name: 'users' })
      if (!(await this.#until(() => this.loaded && local.state.revision >= revision))) throw lagging()
      if (!this.writable) return
    }
    const { revision } = await meta.query(ANY_KEY, { type: 'records-revision' })
    if (!(await this.#reach(revision))) throw lagging()
  }

  async write(
    writes: readonly RecordWrite[],
    { onConflict, countMax }: RecordWriteOptions = {},
  ): Promise<RecordWriteResult> {
    const { state, records } = this.#options.local
    const command = { type: 'write-records', writes, skipConflicts: onConflict === 'skip' } as const
    if (countMax === undefined) return this.#run(command)
    if (state.isOpen('count-limits')) return this.#run({ ...command, countMax })
    checkRecordCommand(command)
    const preview = records.preview({ ...command, countMax })
    return preview.isOverLimit ? preview : this.#run(command)
  }

  async append(entries: readonly RecordAppend[], keep: number): Promise<void> {
    await this.#run({ type: 'append-records', entries, keep })
  }

  async #run(command: RecordCommand): Promise<RecordWriteResult> {
    checkRecordCommand(command)
    // Wait until all nodes support this command (feature gate `users`), because a replica on an older release would
    // halt on it. Even a new cluster enables that gate only shortly after startup.
    if (!this.writable) await this.#until(() => this.writable || this.#options.isRegistered())
    const response = this.writable ? await this.#options.meta.mutate(ANY_KEY, command) : null
    if (response?.type !== 'done' || response.records === undefined)
      throw gateClosed('users', 'Cannot store users, roles, tokens or bans yet')
    // Wait for the local replica to apply the write. Ignore a timeout, because the write is already committed.
    await this.#reach(response.records.version)
    return response.records
  }

  #reach(revision: number): Promise<boolean> {
    const { records } = this.#options.local
    return this.#until(() => records.loaded && records.revision >= revision, { readsMetadata: false })
  }

  /** Waits until the local replica meets the condition. Returns false if it does not within {@link CATCH_UP_MS_MAX}. */
  async #until(condition: () => boolean, { readsMetadata = true } = {}): Promise<boolean> {
    if (condition()) return true
    const { local, clock } = this.#options
    const cancels: (() => void)[] = []
    await new Promise<void>((resolve) => {
      const check = (): void => {
        if (condition()) resolve()
      }
      cancels.push(clock.after(CATCH_UP_MS_MAX, resolve), local.records.watch(check))
      if (readsMetadata) cancels.push(local.follow(check))
    })
    for (const cancel of cancels) cancel()
    return condition()
  }
}

function lagging(): BrokerError {
  return new BrokerError('UNAVAILABLE', "This node's copy of the cluster metadata is not up to date; try again later")
}
