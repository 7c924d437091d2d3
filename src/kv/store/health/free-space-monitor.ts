import type { BrokerError } from '../../../base/errors.ts'
import { refusesGrowth } from '../../client/transport.ts'
import type { StoreOptions } from '../options.ts'
import { judgePressure, PRESSURE_LIMITS } from './admission.ts'

const WATCH_MS = 1_000
/** While the disk is behind, which may be over in a moment. */
const BEHIND_MS = 100
/** A write that takes longer is worth a word: clients wait for it. */
const SLOW_MS = 1_000
/** Between two such words. */
const TELL_MS = 60_000

/** Looks at the disk now and then: whether there is room for more, and whether it is slow. */
export class SpaceWatch {
  /** Why nothing that takes space is accepted; null while it is. */
  refusal: BrokerError | null = null
  /** Why nothing that takes space will be accepted for long: no use in trying again soon. */
  lack: BrokerError | null = null
  readonly #options: StoreOptions
  #stopTimer: (() => void) | null = null
  #toldSlowMs = Number.NEGATIVE_INFINITY

  constructor(options: StoreOptions) {
    this.#options = options
    if (options.engine.stats().pressure !== undefined) this.#look()
  }

  stop(): void {
    this.#stopTimer?.()
  }

  #look(): void {
    const { engine, pressureLimits, log, clock } = this.#options
    const before = this.lack
    const stats = engine.stats()
    this.#tellSlow(stats.pressure?.oldestWriteMs ?? 0)
    this.refusal = judgePressure(stats, before, { ...PRESSURE_LIMITS, ...pressureLimits })
    this.lack = this.refusal !== null && refusesGrowth(this.refusal) ? this.refusal : null
    if (this.lack !== null && before === null) log.warn({ err: this.lack }, 'The disk takes nothing that needs space')
    if (this.lack === null && before !== null) log.info({}, 'The disk takes everything again')
    this.#stopTimer = clock.after(this.refusal === this.lack ? WATCH_MS : BEHIND_MS, () => this.#look())
  }

  #tellSlow(waitMs: number): void {
    const { log, clock } = this.#options
    const nowMs = clock.monotonic()
    if (waitMs < SLOW_MS || nowMs - this.#toldSlowMs < TELL_MS) return
    this.#toldSlowMs = nowMs
    log.warn(
      { waitMs: Math.round(waitMs) },
      'The disk is slow: clients wait for a write; see flockmq_store_sync_seconds',
    )
  }
}
