import type { Clock } from '../base/time/clock.ts'

/**
 * The waits of a shutdown, in order. Each takes at most `msMax`, and ends early enough to leave `restMs` of the timeout
 * to the later steps. Time that a wait does not use is available to the later ones.
 */
const WAITS = {
  /** Other nodes take over the ranges that this node leads. */
  leaders: { msMax: 3_000, restMs: 7_000 },
  /** The sessions of the clients are detached, and the workers exit. */
  clients: { msMax: Number.POSITIVE_INFINITY, restMs: 4_000 },
  /** The last connector events and audit entries are stored. */
  records: { msMax: 2_000, restMs: 3_500 },
  /** Wills in flight are published, routes of ended sessions are removed, and the node's leases are released. */
  dataPlane: { msMax: 3_000, restMs: 2_500 },
  /** The RPC links are drained. The rest is for the last syncs, and for the second in which gossip announces the stop. */
  links: { msMax: 1_000, restMs: 2_250 },
  plugins: { msMax: 5_000, restMs: 500 },
} as const

/** In a shorter timeout than this, each `restMs` shrinks in proportion. */
const FULL_MS = 10_000

/** Divides the shutdown timeout between the waits of a shutdown, so that it ends in time even if none of them succeeds. */
export class ShutdownBudget {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #totalMs: number
  #endMs: number | null = null

  constructor(clock: Pick<Clock, 'monotonic'>, totalMs: number) {
    this.#clock = clock
    this.#totalMs = totalMs
  }

  /** Returns how long a wait may take from now. The first call starts the timeout. */
  msFor(wait: keyof typeof WAITS): number {
    const nowMs = this.#clock.monotonic()
    this.#endMs ??= nowMs + this.#totalMs
    const { msMax, restMs } = WAITS[wait]
    const leftMs = this.#endMs - nowMs - restMs * Math.min(1, this.#totalMs / FULL_MS)
    return Math.max(0, Math.min(msMax, leftMs))
  }
}

/** Returns the budget of a process. A worker has only the time that its main process waits for the clients. */
export function shutdownBudget(clock: Pick<Clock, 'monotonic'>, secondsMax: number, isWorker: boolean): ShutdownBudget {
  const main = new ShutdownBudget(clock, secondsMax * 1_000)
  return isWorker ? new ShutdownBudget(clock, main.msFor('clients')) : main
}
