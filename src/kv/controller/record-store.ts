import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import { NOT_FORMED } from '../../cluster/feature-gates.ts'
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
    return this.#options.local.state.acceptsRecords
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
    // The caller may read `writable` next, so a replica that shows it as false catches up with the leader first.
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
    const command = { type: 'write-records', writes, skipConflicts: onConflict === 'skip' } as const
    return this.#run(countMax === undefined ? command : { ...command, countMax })
  }

  async append(entries: readonly RecordAppend[], keep: number): Promise<void> {
    await this.#run({ type: 'append-records', entries, keep })
  }

  async #run(command: RecordCommand): Promise<RecordWriteResult> {
    checkRecordCommand(command)
    // A new cluster accepts records only after its first node has registered.
    if (!this.writable) await this.#until(() => this.writable || this.#options.isRegistered())
    const response = this.writable ? await this.#options.meta.mutate(ANY_KEY, command) : null
    if (response?.type !== 'done' || response.records === undefined)
      throw new BrokerError('UNAVAILABLE', `Cannot store users, roles, tokens or bans yet: ${NOT_FORMED}`)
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
