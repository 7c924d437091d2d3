import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import type { Clock } from '../../base/time/clock.ts'
import { compareBytes, FIRST_KEY, laterStart, within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { EXPIRY_STEP_READS } from '../inserts/store/expiry-pass.ts'
import { isExpiryDue, NEVER } from '../queue/store/queue-expiry.ts'
import { QUEUE_RECORD } from '../queue/store/queue-record.ts'
import type { InboxRanges } from '../ranges.ts'
import { readRecord } from '../store/records.ts'
import { scanInboxes } from '../store/scan.ts'
import { keyOf, nameOf } from '../store/schema.ts'
import { SCAN_STEP } from '../tenants/tenant-usage.ts'
import { ExpiringQueue, type ExpiringQueues, hasExpiringMessages } from './expiring-queues.ts'

/** The least time between rounds, so that one command deletes all that has expired meanwhile. */
const ROUND_MS = 1_000
/** The longest time between rounds, in case the clock is set. */
const SLEEP_MS_MAX = 60_000
/** The commands in flight may share a Raft log entry, so together they read about as much as one step. */
const BATCH_READS = EXPIRY_STEP_READS
/** A command counts as this many reads besides its entries, and so many bytes count as one. */
const COMMAND_READS = 16
const BYTES_PER_READ = 4_096
/** The steps of a scan for omitted queues in one round. */
const SCAN_STEPS = 32

interface Parts {
  index: ExpiringQueues
  clock: Clock
  scheduler: Scheduler
  ranges: Pick<InboxRanges, 'mutate'>
  replicas(): readonly { bounds: Bounds; reader: Reader }[]
  led(): readonly Bounds[]
}

/**
 * Proposes `drop-expired` for the queues in the ranges that this node leads, so that expired messages take no disk space
 * or quota, even if their queue has no limit and gets no further message. No timer runs while no message expires.
 *
 * A queue from before 0.5.0 tracks expiry times only from its next insert.
 */
export class ExpirySweeper {
  readonly #parts: Parts
  readonly #rounds: BackgroundTask
  /** Where the scan for the queues that the index omits continues, or null if there is no scan. */
  #scanFrom: Uint8Array | null = null

  constructor(parts: Parts) {
    this.#parts = parts
    // Ignore errors: a range may close during a scan.
    this.#rounds = new BackgroundTask(
      parts.clock,
      () => this.#round(),
      () => ROUND_MS,
    )
  }

  start(): void {
    const { index, clock } = this.#parts
    index.onEarlier = (dueMs) => this.#rounds.hurry(this.#delayUntil(dueMs))
    const { nextMs } = index.due(clock.now())
    if (nextMs !== NEVER) index.onEarlier(nextMs)
  }

  stop(): void {
    this.#rounds.stop()
  }

  #delayUntil(dueMs: number): number {
    return Math.min(SLEEP_MS_MAX, Math.max(ROUND_MS, Math.ceil(dueMs - this.#parts.clock.now())))
  }

  async #round(): Promise<number | null> {
    const { index, clock } = this.#parts
    const { queues, nextMs } = index.due(clock.now())
    const endMs = clock.monotonic() + ROUND_MS
    let due = queues
    do due = (await this.#sweep(due)).filter(({ name, isRunning }) => isRunning && index.has(name))
    while (due.length > 0 && clock.monotonic() < endMs)

    if (this.#scanFrom === null && index.omittedDueMs <= clock.now()) {
      this.#scanFrom = FIRST_KEY
      index.omittedDueMs = NEVER
    }
    for (let i = 0; i < SCAN_STEPS && this.#scanFrom !== null; i++) {
      await this.#parts.scheduler.turn('background', '')
      if (this.#rounds.isStopped) return null
      await this.#sweep(this.#scan(this.#scanFrom))
    }
    if (this.#scanFrom !== null) return ROUND_MS
    return nextMs === NEVER ? null : this.#delayUntil(nextMs)
  }

  /** Takes one step in each of the queues that this node leads. Returns those for which that has succeeded. */
  async #sweep(queues: readonly ExpiringQueue[]): Promise<ExpiringQueue[]> {
    const { index, ranges, clock } = this.#parts
    const swept: ExpiringQueue[] = []
    for (let next = 0; next < queues.length && !this.#rounds.isStopped;) {
      const led = this.#parts.led()
      const batch: Promise<void>[] = []
      for (let reads = 0; reads < BATCH_READS && next < queues.length;) {
        const queue = queues[next++]!
        const key = keyOf(queue.name)
        if (!led.some((bounds) => within(key, bounds))) continue
        reads += COMMAND_READS + Math.max(queue.messages, queue.bytes / BYTES_PER_READ)
        queue.swept(clock.now())
        const step = ranges.mutate(key, { type: 'drop-expired', key }).then((status) => {
          if (status === 'none') index.delete(queue.name)
          else swept.push(queue)
        })
        // A later round repeats a step that fails.
        batch.push(step.catch(() => {}))
      }
      await Promise.all(batch)
    }
    return swept
  }

  /** Offers the next queues to the index, and returns those that are due and that it still omits. */
  #scan(from: Uint8Array): ExpiringQueue[] {
    const { index, clock, replicas } = this.#parts
    const [replica] = replicas()
      .filter(({ bounds }) => bounds.end === undefined || compareBytes(from, bounds.end) < 0)
      .sort((a, b) => compareBytes(a.bounds.start ?? FIRST_KEY, b.bounds.start ?? FIRST_KEY))
    const due: ExpiringQueue[] = []
    if (replica === undefined) {
      this.#scanFrom = null
      return due
    }
    const { bounds, reader } = replica
    let left = SCAN_STEP
    const stopped = scanInboxes(reader, { start: laterStart(from, bounds.start), end: bounds.end }, (key) => {
      if (left-- === 0) return false
      const state = readRecord(reader, key, QUEUE_RECORD)
      if (!hasExpiringMessages(state)) return true
      const name = nameOf(key)
      index.found(name, state)
      if (!index.has(name) && isExpiryDue(state, clock.now())) due.push(new ExpiringQueue(name).record(state))
      return true
    })
    this.#scanFrom = stopped ?? bounds.end ?? null
    return due
  }
}
