/**
 * Sends a suspect alone, so that a further failure can be attributed to it. One instance serves all partitions of all
 * declared groups of a connection.
 *
 *     normal ──► draining ──► alone ──► normal
 *                    └──────────┴──► lifted ──► normal (at the next acknowledgement)
 *
 * A worker that waits for a full batch would never acknowledge, so a silence *lifts* the isolation. A lost connection
 * may then be due to another job, so the next isolation of that suspect lasts longer.
 */

/** The silence that lifts a suspect's first isolation, its factor for each further failure, and its maximum. */
const FIRST_SILENCE_MS = 10_000
const SILENCE_FACTOR = 6
const SILENCE_MS_MAX = 3_600_000
/** The least difference between the stamps of two deliveries, in ms. */
const STAMP_STEP = 0.001

/** One partition's deliveries to the connection. */
export interface Participant {
  /** The stamps of the entries in flight, by sequence number. */
  readonly inFlight: ReadonlyMap<number, number>
  /** True if an entry in flight was skipped by the client, and will time out. */
  readonly awaitsTimeout: boolean
}

interface Job {
  owner: Participant
  sequence: number
}

type State =
  | { name: 'normal' }
  | (Job & { name: 'draining' | 'alone'; failures: number; sinceMs: number; silenceMs: number; withholds: boolean })
  /** Suspects with up to this many failures are sent like other entries. */
  | { name: 'lifted'; failures: number }

const NORMAL: State = { name: 'normal' }

export class Isolation {
  readonly participants = new Set<Participant>()
  /** The time of the latest acknowledgement or lift. Silence counts from here. */
  activeMs = Number.NEGATIVE_INFINITY
  /** The highest stamp that was acknowledged. The client has skipped the entries in flight below it. */
  reached = Number.NEGATIVE_INFINITY
  /** The deliveries that have timed out. MQTT cannot recall them, so they still count against the Receive Maximum. */
  abandoned = 0
  #state = NORMAL
  #stamp = Number.NEGATIVE_INFINITY
  /** The job at which the client fell silent. */
  #stuckOn: Job | null = null

  /** True while entries wait because of a suspect. The client's silence may be the result of that. */
  get withholds(): boolean {
    return 'withholds' in this.#state && this.#state.withholds
  }

  /** Returns the time of a delivery, made unique so that it also gives the order. */
  stamp(nowMs: number): number {
    return (this.#stamp = Math.max(nowMs, this.#stamp + STAMP_STEP))
  }

  /**
   * Whether an entry may be sent. If so, the caller must send it.
   * @param failures the number of its failed deliveries that make it a suspect
   * @param timeoutMs its group's acknowledgement timeout, or 0
   */
  admits(owner: Participant, sequence: number, failures: number, timeoutMs: number, nowMs: number): boolean {
    let state = this.#state
    if (state.name === 'normal' || state.name === 'lifted') {
      if (failures <= (state.name === 'lifted' ? state.failures : 0)) return true
      const silenceMs = Math.min(timeoutMs || SILENCE_MS_MAX, FIRST_SILENCE_MS * SILENCE_FACTOR ** (failures - 1))
      state = this.#state = { name: 'draining', owner, sequence, failures, sinceMs: nowMs, silenceMs, withholds: true }
    }
    if (isJob(state, owner, sequence) && [...this.participants].every(({ inFlight }) => inFlight.size === 0)) {
      this.#state = { ...state, name: 'alone', sinceMs: nowMs, withholds: false }
      return true
    }
    state.withholds = true
    return this.liftIfDue(nowMs) && this.admits(owner, sequence, failures, timeoutMs, nowMs)
  }

  /** Returns true if it has lifted the isolation. A client that skips entries does not wait for a batch. */
  liftIfDue(nowMs: number): boolean {
    const state = this.#state
    if (!('withholds' in state) || !state.withholds) return false
    const isSilent = nowMs - Math.max(state.sinceMs, this.activeMs) >= state.silenceMs
    if (!isSilent || [...this.participants].some(({ awaitsTimeout }) => awaitsTimeout)) return false
    this.#state = { name: 'lifted', failures: state.failures }
    this.activeMs = nowMs
    return true
  }

  isAlone(owner: Participant, sequence: number): boolean {
    return this.#state.name === 'alone' && isJob(this.#state, owner, sequence)
  }

  /** @param stamp undefined if the entry had timed out */
  acknowledged(stamp: number | undefined, nowMs: number): void {
    this.activeMs = nowMs
    this.#stuckOn = null
    if (stamp !== undefined && stamp > this.reached && stamp <= this.#stamp) this.reached = stamp
  }

  /** Records that an entry is neither waiting nor in flight any more. Without a sequence number, that holds for all. */
  release(owner: Participant, sequence?: number): void {
    const state = this.#state
    if (state.name === 'normal') return
    if (state.name === 'lifted' || isJob(state, owner, sequence ?? state.sequence)) this.#state = NORMAL
  }

  /** Whether a silent client hangs on this entry, which must be in flight. Later entries only wait behind that one. */
  isStuckOn(owner: Participant, sequence: number): boolean {
    this.#stuckOn ??= this.#oldestUnreached()
    return this.#stuckOn !== null && isJob(this.#stuckOn, owner, sequence)
  }

  #oldestUnreached(): Job | null {
    let oldest: Job | null = null
    let least = Number.POSITIVE_INFINITY
    for (const owner of this.participants) {
      for (const [sequence, stamp] of owner.inFlight) {
        if (stamp < this.reached || stamp >= least) continue
        oldest = { owner, sequence }
        least = stamp
      }
    }
    return oldest
  }
}

function isJob(job: Job, owner: Participant, sequence: number): boolean {
  return job.owner === owner && job.sequence === sequence
}
