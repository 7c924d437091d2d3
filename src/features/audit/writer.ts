import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import { civilNow } from '../../base/time/civil-time.ts'
import { type Clock, within } from '../../base/time/clock.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import { RECORD_LIMITS, type RecordAppend, recordBytes } from '../../kv/records/index.ts'
import { ANONYMOUS } from '../../rpc/access/api-access.ts'
import type { AuditedCall } from '../../rpc/access/audit.ts'
import { CallerMemory, type Charge } from '../../rpc/access/caller-memory.ts'
import { FairPool, type Holder, holderOf, type Share } from '../../rpc/access/fair-pool.ts'
import { entryOf, logsOf, OPERATORS_LOG, OTHERS_LOG } from './entries.ts'

export const AUDIT_LIMITS = {
  /**
   * Number of entries kept in each of the two cluster-wide audit logs: one for operators, and one for other callers.
   */
  clusterKept: 100_000,
  tenantKept: 10_000,
  /**
   * Maximum audit entries in one in-memory queue, where they wait to be stored. There are three queues: one for the
   * cluster-wide log of operators' calls, one for the cluster-wide log of other calls, and one for the logs of all
   * tenants.
   */
  pendingMax: 5_000,
  /** Maximum number of unauthenticated API calls per second that a node writes to the audit log. */
  unauthenticatedPerSecond: 10,
} as const

const RETRY_MS = 1_000
/**
 * A download can take many API requests, one per page. The audit log always records the first page. It records a later
 * page only if this many ms have passed since the download's last entry.
 */
const CONTINUATION_MS = 60_000
const DOWNLOADS_MAX = 1_000
/** The memory of a pending entry with its share and its charge, besides its text. */
const ENTRY_BYTES = 1280
/** The log is charged as an operator, so that no tenant keeps its calls out of it by using up its own memory. */
const HOLDER: Holder = { key: '\0\0audit', isOperator: true }

export interface AuditWriterOptions {
  records: Pick<RecordStore, 'writable' | 'append'>
  /** Whether a tenant is being deleted. Its own log then takes no entry, because the next customer would read it. */
  isDeleting?(tenant: string): boolean
  node: string
  clock: Clock
  /** A rate-limited logger. */
  log: Logger
  /** Default: unlimited. */
  memory?: CallerMemory
}

interface Queue {
  kept: number
  entries: RecordAppend[]
  pool: FairPool
  /** The share of `pool` and the memory of each of `entries`. */
  shares: [Share, Charge][]
}

const QUEUE_FULL = 'Cannot store an audit entry: too many are pending, or the node is stopping'

function queueOf(kept: number): Queue {
  const { pendingMax: capacity } = AUDIT_LIMITS
  return { kept, entries: [], shares: [], pool: new FairPool({ capacity, reserve: capacity / 4, refusal: QUEUE_FULL }) }
}

/**
 * Appends audit log entries to the record store in the background. Calls do not wait for their entry to be stored, so
 * an operator can still act on a cluster that has no quorum. An append whose outcome is unknown is retried, which can
 * store its entries twice.
 */
export class AuditWriter {
  readonly #options: AuditWriterOptions
  readonly #operators = queueOf(AUDIT_LIMITS.clusterKept)
  readonly #others = queueOf(AUDIT_LIMITS.clusterKept)
  readonly #tenants = queueOf(AUDIT_LIMITS.tenantKept)
  readonly #queues = [this.#operators, this.#others, this.#tenants]
  readonly #unauthenticated: TokenBucket
  /**
   * A download that takes many requests is not audited for every page. This holds the monotonic time of each recent
   * download's last audit entry.
   */
  readonly #downloads = new Map<string, number>()
  /** The pending entries of tenants that have been deleted since. */
  readonly #withdrawn = new WeakSet<RecordAppend>()
  readonly #flushes: BackgroundTask
  readonly #memory: CallerMemory

  constructor(options: AuditWriterOptions) {
    this.#options = options
    this.#memory = options.memory ?? new CallerMemory()
    this.#flushes = new BackgroundTask(
      options.clock,
      () => this.#appendAll().then(() => (this.#hasPending ? RETRY_MS : null)),
      (error) => {
        options.log.warn({ error: (error as Error).message }, 'Cannot store audit entries: retrying')
        return RETRY_MS
      },
    )
    this.#unauthenticated = new TokenBucket(AUDIT_LIMITS.unauthenticatedPerSecond, options.clock.monotonic())
  }

  record(call: AuditedCall): void {
    const { clock, node, log } = this.#options
    if (call.caller === null && !this.#unauthenticated.tryTakeLazily(clock.monotonic())) return
    if (this.#isRecordedDownload(call)) return
    const entry = entryOf(call, civilNow(clock), node)
    const value = Buffer.from(JSON.stringify(entry))
    const holder = holderOf(call.caller ?? ANONYMOUS)
    for (const tenant of logsOf(call)) {
      if (this.#options.isDeleting?.(tenant)) continue
      const queue = tenant === OPERATORS_LOG ? this.#operators : tenant === OTHERS_LOG ? this.#others : this.#tenants
      const share = this.#flushes.isStopped ? null : queue.pool.tryTake(holder)
      const charge = this.#memory.open(HOLDER)
      if (share === null || !charge.tryAdd(ENTRY_BYTES + value.length)) {
        share?.release()
        log.warn({ entry }, QUEUE_FULL)
      } else {
        queue.shares.push([share, charge])
        queue.entries.push({ table: 'audit', tenant, value })
      }
    }
    this.#flush()
  }

  /**
   * Waits for the pending audit entries to be stored. Also resolves if an attempt to store them fails, or after
   * `msMax`.
   */
  async flushed(msMax: number): Promise<void> {
    this.#flush()
    if (this.#flushes.running !== null) await within(this.#options.clock, msMax, this.#flushes.running)
  }

  /** Withdraws the pending entries of a deleted tenant's own log. */
  forget(tenant: string): void {
    for (const entry of this.#tenants.entries) if (entry.tenant === tenant) this.#withdrawn.add(entry)
  }

  async stop(msMax: number): Promise<void> {
    await this.flushed(msMax)
    this.#flushes.stop()
    const entries = this.#operators.entries.length + this.#others.entries.length
    if (entries > 0) this.#options.log.warn({ entries }, 'Stopping with audit entries that could not be stored')
  }

  #isRecordedDownload({ caller, address, operation, tenant, outcome, isContinuation }: AuditedCall): boolean {
    if (isContinuation === undefined || outcome !== 'ok') return false
    const key = JSON.stringify([caller, address, operation, tenant])
    const nowMs = this.#options.clock.monotonic()
    if (isContinuation && nowMs - (this.#downloads.get(key) ?? -Infinity) < CONTINUATION_MS) return true
    if (this.#downloads.size >= DOWNLOADS_MAX) this.#downloads.clear()
    this.#downloads.set(key, nowMs)
    return false
  }

  get #hasPending(): boolean {
    return !this.#flushes.isStopped && this.#queues.some(({ entries }) => entries.length > 0)
  }

  #flush(): void {
    if (this.#hasPending) this.#flushes.run()
  }

  async #appendAll(): Promise<void> {
    const { records } = this.#options
    while (this.#hasPending && records.writable) {
      for (const { kept, entries, shares } of this.#queues) {
        const batch = firstBatch(entries)
        if (batch.length === 0) continue
        const wanted = batch.filter((entry) => !this.#withdrawn.has(entry))
        if (wanted.length > 0) await records.append(wanted, kept)
        entries.splice(0, batch.length)
        for (const share of shares.splice(0, batch.length).flat()) share.release()
      }
    }
  }
}

function firstBatch(entries: readonly RecordAppend[]): RecordAppend[] {
  const batch: RecordAppend[] = []
  let bytes = 0
  for (const entry of entries) {
    bytes += recordBytes(entry)
    if (batch.length === RECORD_LIMITS.batchMax || bytes > RECORD_LIMITS.batchBytesMax) break
    batch.push(entry)
  }
  return batch
}
