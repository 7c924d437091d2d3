import type { Clock } from '../../base/time/clock.ts'
import { reaches, THRESHOLD_DEFAULTS } from '../../domain/thresholds.ts'
import type { InboxRanges } from '../ranges.ts'

export const LOOKUPS_MAX = THRESHOLD_DEFAULTS.sessionLookupsMax
/** Maximum time that a lookup waits for the previous query to its range, which may be stuck. */
export const HOLD_MS_MAX = 50

interface Lookup {
  key: Uint8Array
  untilMs: number
  resolve(mayExist: boolean): void
  reject(error: unknown): void
}

/** The lookups of one range and lane. The entry exists while a query is in flight. */
interface RangeLookups {
  inFlight: number
  waiting: Lookup[]
  cancelHold: (() => void) | null
}

/**
 * Finds out in batches which connecting clients have nothing stored, as is true for most clean sessions. A lookup is sent
 * immediately if its range has no query in flight, and otherwise joins the next one. So an idle leader adds no delay, and
 * a busy one gets few large queries. Each query is sent after its lookups were requested, so they are linearizable.
 */
export class SessionLookups {
  readonly #ranges: Pick<InboxRanges, 'locate' | 'query'>
  readonly #clock: Clock
  readonly #byRange = new Map<string, RangeLookups>()

  constructor(ranges: Pick<InboxRanges, 'locate' | 'query'>, clock: Clock) {
    this.#ranges = ranges
    this.#clock = clock
  }

  /**
   * Resolves with false if the client has neither a session nor a will that is being published. True means that the caller
   * must read the session itself. Rejects if the query fails, at the latest at the monotonic time `untilMs`.
   * @param lane separates lookups with different timeouts. A long one would start again after a short one's query has
   * failed, and a node that is cut off would then refuse its client late.
   */
  mayExist(key: Uint8Array, untilMs: number, lane = 0): Promise<boolean> {
    return new Promise((resolve, reject) => {
      const id = this.#rangeOf(key)
      if (id === null) return resolve(true)
      const range = `${id} ${lane}`
      let lookups = this.#byRange.get(range)
      if (lookups === undefined) this.#byRange.set(range, (lookups = { inFlight: 0, waiting: [], cancelHold: null }))
      const waiting = lookups.waiting.push({ key, untilMs, resolve, reject })
      if (lookups.inFlight === 0 || reaches('sessionLookupsMax', waiting)) this.#send(range, lookups)
      else if (waiting === 1) lookups.cancelHold = this.#clock.after(HOLD_MS_MAX, this.#send.bind(this, range, lookups))
    })
  }

  /** Returns null while this node knows no range for the key. */
  #rangeOf(key: Uint8Array): string | null {
    try {
      return this.#ranges.locate(key).id
    } catch {
      return null
    }
  }

  #send(range: string, lookups: RangeLookups): void {
    const batch = lookups.waiting
    lookups.waiting = []
    lookups.cancelHold?.()
    lookups.cancelHold = null
    lookups.inFlight++
    void this.#query(batch).then(() => {
      lookups.inFlight--
      if (lookups.waiting.length > 0) this.#send(range, lookups)
      else if (lookups.inFlight === 0) this.#byRange.delete(range)
    })
  }

  async #query(batch: readonly Lookup[]): Promise<void> {
    const keys = batch.map(({ key }) => key)
    const earliestMs = Math.min(...batch.map(({ untilMs }) => untilMs))
    try {
      const options = { deadlineMs: Math.max(1, earliestMs - this.#clock.monotonic()) }
      const response = await this.#ranges.query(keys[0]!, { type: 'stored', keys }, options)
      for (const index of (response as { indexes: number[] }).indexes) batch[index]!.resolve(true)
      for (const { resolve } of batch) resolve(false)
    } catch (error) {
      // A lookup with a much later deadline than the query's still has time to be retried by its caller.
      for (const { untilMs, resolve, reject } of batch) {
        if (untilMs - earliestMs > HOLD_MS_MAX) resolve(true)
        else reject(error)
      }
    }
  }
}
