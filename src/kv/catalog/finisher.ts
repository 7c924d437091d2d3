import { type Clock, within } from '../../base/clock.ts'
import { DeadlineTimer } from '../../base/deadline-timer.ts'
import type { Logger } from '../../base/logging.ts'
import { RetriedTasks, type WantedTask } from '../../base/retried-tasks.ts'
import type { CatalogChanges } from './changes.ts'
import type { CatalogCopy } from './copy.ts'
import { type CatalogEntry, keyOf } from './kind.ts'

interface FinisherParts<Entry extends CatalogEntry> {
  copy: CatalogCopy<Entry>
  changes: CatalogChanges<Entry>
  configured: { pending(): string[]; store(key: string): Promise<void> }
  leadsMetadata(): boolean
  clock: Clock
  log: Logger
}

const CHECK_MS = 500
/** The time that the node which began a change gets to finish it. */
const GRACE_MS = 2_000

/**
 * Stores the definitions of this node's configuration. On the leader of the metadata range, it also finishes the changes that
 * other nodes left incomplete. No timer runs while nothing is incomplete.
 */
export class ChangeFinisher<Entry extends CatalogEntry> {
  readonly #parts: FinisherParts<Entry>
  readonly #timer: DeadlineTimer
  readonly #tasks: RetriedTasks
  readonly #onConfigured: (() => void)[] = []
  #isRunning = false

  constructor(parts: FinisherParts<Entry>) {
    const { copy, clock, log } = parts
    this.#parts = parts
    this.#timer = new DeadlineTimer(clock, () => this.#reconcile())
    this.#tasks = new RetriedTasks({
      clock,
      blocked: () => (copy.isEnabled ? null : `the feature gate "${copy.kind.gate}" is not open yet`),
      warn: (task, reason) => {
        if (this.#isRunning) log.warn({ task, reason }, `Cannot apply a change to a ${copy.kind.noun} yet: retrying`)
      },
      attempted: () => this.schedule(),
    })
    copy.watch(() => this.schedule())
  }

  start(): void {
    this.#isRunning = true
    this.#reconcile()
  }

  stop(): void {
    this.#isRunning = false
    this.#timer.cancel()
    for (const resolve of this.#onConfigured.splice(0)) resolve()
  }

  schedule(delayMs = 0): void {
    if (this.#isRunning) this.#timer.at(this.#parts.clock.monotonic() + delayMs)
  }

  /** Waits until the definitions of this node's configuration are in effect, for at most `msMax`. */
  async configured(msMax: number): Promise<void> {
    if (!this.#isRunning || this.#parts.configured.pending().length === 0) return
    await within(this.#parts.clock, msMax, new Promise<void>((resolve) => this.#onConfigured.push(resolve)))
  }

  #reconcile(): void {
    const { copy, changes, configured, leadsMetadata } = this.#parts
    const pending = configured.pending()
    const starting = [...copy.records.values()].filter(({ state }) => state === 'starting')
    const isIdle = pending.length + starting.length + copy.tombstones.size === 0
    const wanted = new Map<string, WantedTask>()
    for (const key of pending) wanted.set(`store ${key}`, { delayMs: 0, run: () => configured.store(key) })
    if (!isIdle && leadsMetadata()) {
      for (const record of starting)
        wanted.set(`apply ${keyOf(record)}`, { delayMs: GRACE_MS, run: async () => void (await changes.apply(record)) })
      for (const [id, record] of copy.tombstones)
        wanted.set(`delete ${keyOf(record)} (${id})`, { delayMs: GRACE_MS, run: () => changes.purge(record) })
    }
    this.#tasks.reconcile(wanted)
    if (pending.length === 0) for (const resolve of this.#onConfigured.splice(0)) resolve()
    if (!isIdle) this.schedule(CHECK_MS)
  }
}
