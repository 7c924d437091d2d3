import type { MetricSink } from '../../../base/metrics.ts'
import { BackgroundTask, type When } from '../../../base/scheduling/background-task.ts'
import type { ReplicaRegistry } from '../replica-registry.ts'
import { SCRUB_BYTES_PER_SECOND } from './budget.ts'
import type { ReplicaScrub } from './replica-scrub.ts'
import type { ScrubContext } from './scrub-context.ts'

/** The scrubber runs this often while it has work, and otherwise once a second. */
const BUSY_TICK_MS = 100
const IDLE_TICK_MS = 1_000
/** Maximum segments that one tick starts. Those of small ranges share their network frames. */
const STEPS_MAX = 64

/** Drives the periodic scrub of a store within its budget: the passes that it leads, its audits and the engine's files. */
export class Scrubber {
  readonly #context: ScrubContext
  readonly #registry: ReplicaRegistry
  readonly #intervalMs: number
  readonly #startedMs: number
  readonly #ticks: BackgroundTask
  #turns = 0
  #passes = 0
  /** When the last pass over the whole store ended. */
  #countedMs: number
  /** When the last complete check of the engine's files began, and the current one. */
  #filesPassedMs = Number.NEGATIVE_INFINITY
  #filesBeganMs: number | null = null
  #filesDueMs = Number.NEGATIVE_INFINITY

  constructor(context: ScrubContext, registry: ReplicaRegistry, intervalMs: number) {
    this.#context = context
    this.#registry = registry
    this.#intervalMs = intervalMs
    this.#startedMs = context.clock.monotonic()
    this.#countedMs = this.#startedMs
    this.#ticks = new BackgroundTask(context.clock, () => this.#tick())
    this.#ticks.wake({ periodMs: IDLE_TICK_MS })
  }

  stop(): void {
    this.#ticks.stop()
  }

  collect(sink: MetricSink): void {
    const { clock, scrubBudget } = this.#context
    let oldestMs = Math.max(this.#startedMs, this.#filesPassedMs)
    for (const { scrub } of this.#registry.initializedReplicas()) {
      oldestMs = Math.min(oldestMs, Math.max(scrub.openedMs, passedMs(scrub)))
    }
    const age =
      'Longest time for which data on this node has not been verified, counted at most from the opening of its replica'
    sink.gauge('flockmq_scrub_age_seconds', age, (clock.monotonic() - oldestMs) / 1_000)
    sink.counter('flockmq_scrub_passes_total', 'Times that the scrub has verified all data on this node', this.#passes)
    sink.counter(
      'flockmq_scrub_bytes_total',
      'Bytes of stored records hashed for the scrub, snapshots and backups',
      scrubBudget.bytes,
    )
  }

  #tick(): When {
    const { clock, outbox, scrubBudget } = this.#context
    const nowMs = clock.monotonic()
    // All ranges are due at the same time, so that an idle store wakes its peers once in an interval.
    const periodMs = Math.floor(nowMs / this.#intervalMs) * this.#intervalMs
    const replicas = [...this.#registry.initializedReplicas()]
    if (
      this.#filesPassedMs >= this.#countedMs &&
      replicas.length > 0 &&
      replicas.every(({ scrub }) => passedMs(scrub) >= this.#countedMs)
    ) {
      this.#passes++
      this.#countedMs = nowMs
    }
    const scrubs = replicas.filter(({ range }) => range.halted === null).map(({ scrub }) => scrub)
    for (const scrub of scrubs) scrub.plan(periodMs)
    const work = this.#workOf(scrubs, periodMs)
    if (scrubBudget.allowsWithin(BUSY_TICK_MS)) this.#turns++
    for (const each of work.slice(0, STEPS_MAX)) {
      if (!scrubBudget.allowsWithin(BUSY_TICK_MS)) break
      each.step()
      scrubBudget.rest()
    }
    outbox.flush()
    if (this.#filesPassedMs < periodMs && nowMs >= this.#filesDueMs) this.#verifyFiles(nowMs)
    const isBusy = work.length > 0 || scrubs.some(({ pass }) => pass !== null)
    return { periodMs: isBusy ? BUSY_TICK_MS : IDLE_TICK_MS }
  }

  /**
   * Returns the steps that are due, in order. The first place goes in turn to the shortest pass, the oldest pass and the
   * oldest audit. Large ranges therefore do not hold up small ones, and nothing starves.
   */
  #workOf(scrubs: readonly ReplicaScrub[], periodMs: number): { step(): void }[] {
    const turn = this.#turns % 3
    const passes = scrubs.flatMap(({ pass }) => (pass?.awaitsStep ? pass : []))
    passes.sort((a, b) => (turn === 0 ? a.segments - b.segments : a.beganMs - b.beganMs))
    const audits = scrubs.filter((scrub) => scrub.isDue(scrub.audit.passedMs, periodMs)).map(({ audit }) => audit)
    audits.sort((a, b) => a.passedMs - b.passedMs || 0)
    return turn === 2 ? [...audits, ...passes] : [...passes, ...audits]
  }

  /** Has the engine check one second's worth of what no cursor reads. It reports damage to its own listeners. */
  #verifyFiles(nowMs: number): void {
    const { engine, log } = this.#context
    const beganMs = (this.#filesBeganMs ??= nowMs)
    const ended = (isComplete: boolean, restMs = IDLE_TICK_MS - BUSY_TICK_MS / 2) => {
      this.#filesDueMs = nowMs + restMs
      if (!isComplete) return
      this.#filesPassedMs = beganMs
      this.#filesBeganMs = null
    }
    if (engine.verifyFiles === undefined) return ended(true)
    this.#filesDueMs = Number.POSITIVE_INFINITY
    engine.verifyFiles(SCRUB_BYTES_PER_SECOND).then(ended, (error) => {
      log.warn({ err: error }, 'Scrub cannot check the database files')
      ended(false, this.#intervalMs)
    })
  }
}

function passedMs({ voter, audit }: ReplicaScrub): number {
  return Math.min(voter.passed.beganMs, audit.passedMs)
}
