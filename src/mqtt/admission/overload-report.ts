import type { Logger } from '../../base/logging.ts'
import type { MetricSink } from '../../base/metrics.ts'
import type { HealthReason } from '../../cluster/health.ts'

/** The node is reported as overloaded once connections have been waiting for this long without a break. */
const BEGIN_MS = 2_000
/** The overload is over when no connection has waited for this long. That outlasts the usual pause between retries. */
const END_MS = 5_000
/** An overload is a storm once this many connections have waited. Far more are needed to fill the kernel's backlog. */
const STORM_MIN = 64

/** The state of admission control at one moment. */
export interface AdmissionState {
  limit: number
  inProgress: number
  waiting: number
  departuresWaiting: number
  delayMs: number
}

/** What became of the connections that had to wait. */
export interface WaitOutcomes {
  admitted: number
  /** The client closed the connection while it waited. */
  abandoned: number
  /** The wait was too long, or too many connections waited. */
  refused: number
}

/** Shows operators what admission control does: metrics, a health notice, and one log line at each end of an overload. */
export class OverloadReport {
  readonly outcomes: WaitOutcomes = { admitted: 0, abandoned: 0, refused: 0 }
  readonly #log: Logger
  /** Since when connections have been waiting without a break, or null if none waits. */
  #waitingSinceMs: number | null = null
  #lastWaitMs = 0
  #stormAtMs = Number.NEGATIVE_INFINITY
  /** The start of the current overload and the outcomes until then, or null if there is no overload. */
  #episode: { sinceMs: number; before: WaitOutcomes } | null = null
  #before: WaitOutcomes = { ...this.outcomes }

  constructor(log: Logger) {
    this.#log = log
  }

  get isOverloaded(): boolean {
    return this.#episode !== null
  }

  /** When a connection last waited during a storm, or -Infinity if there was none. */
  get stormAtMs(): number {
    return this.#stormAtMs
  }

  update({ waiting, departuresWaiting, limit, delayMs }: AdmissionState, nowMs: number): void {
    if (waiting + departuresWaiting === 0) {
      this.#waitingSinceMs = null
      if (nowMs - this.#lastWaitMs >= END_MS) this.#end()
      return
    }
    this.#lastWaitMs = nowMs
    if (this.#waitingSinceMs === null) this.#before = { ...this.outcomes }
    const sinceMs = (this.#waitingSinceMs ??= nowMs)
    if (this.#episode === null && nowMs - sinceMs < BEGIN_MS) return
    const ended = total(this.outcomes) - total(this.#episode?.before ?? this.#before)
    if (ended + waiting + departuresWaiting >= STORM_MIN) this.#stormAtMs = nowMs
    if (this.#episode !== null) return
    this.#episode = { sinceMs, before: this.#before }
    const fields = { waiting, departuresWaiting, limit, delayMs: Math.round(delayMs) }
    this.#log.warn(fields, 'Overload began: admission control is pacing new and lost connections')
  }

  health({ waiting, departuresWaiting }: AdmissionState): HealthReason[] {
    return this.isOverloaded ? [overloadNotice(waiting, departuresWaiting)] : []
  }

  collect(sink: MetricSink, state: AdmissionState): void {
    const overloaded = 'Processes of this node in which connections have been waiting for admission control'
    sink.gauge('flockmq_mqtt_overloaded', overloaded, this.isOverloaded ? 1 : 0)
    sink.gauge('flockmq_mqtt_admission_limit', 'Arrivals that may be in progress at the same time', state.limit)
    sink.gauge(
      'flockmq_mqtt_admission_in_progress',
      'Admitted connections whose first requests are pending',
      state.inProgress,
    )
    sink.gauge('flockmq_mqtt_admission_waiting', 'New connections that wait to be admitted', state.waiting)
    const departures = 'Lost connections that wait for their session to be closed and their will to be published'
    sink.gauge('flockmq_mqtt_admission_departures_waiting', departures, state.departuresWaiting)
    sink.gauge(
      'flockmq_mqtt_admission_delay_seconds',
      'The queueing delay to which the limit adapts',
      state.delayMs / 1_000,
    )
    for (const [outcome, count] of Object.entries(this.outcomes)) {
      sink.counter('flockmq_mqtt_admission_waits_total', 'New connections that had to wait, by outcome', count, {
        outcome,
      })
    }
  }

  #end(): void {
    if (this.#episode === null) return
    const { sinceMs, before } = this.#episode
    const { admitted, abandoned, refused } = this.outcomes
    this.#episode = null
    const fields = {
      seconds: Math.round((this.#lastWaitMs - sinceMs) / 1_000),
      admitted: admitted - before.admitted,
      abandoned: abandoned - before.abandoned,
      refused: refused - before.refused,
    }
    this.#log.info(fields, 'Overload ended: no connection waits for admission control')
  }
}

function overloadNotice(waiting: number, departuresWaiting: number): HealthReason {
  const message = `Overloaded: ${waiting} new connections wait to be admitted, and ${departuresWaiting} lost ones to be closed`
  return { part: 'admission', message }
}

function total({ admitted, abandoned, refused }: WaitOutcomes): number {
  return admitted + abandoned + refused
}
