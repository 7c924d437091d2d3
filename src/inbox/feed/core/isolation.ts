/**
 * Sends a suspect alone, so that a further failure can be attributed to it. One instance serves all partitions of all
 * declared groups of a connection.
 *
 *     normal ──► draining ──► alone ──► normal
 *                    └──────────┴──► lifted ──► normal (at the next acknowledgement)
 *
 * A worker that waits for a full batch would never acknowledge, so a silence *lifts* the isolation.
 */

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
  /** Until this time, a suspect is in its grace period, and no timeout closes the connection. */
  graceUntilMs = Number.NEGATIVE_INFINITY
  /** True once that suspect is a dead letter. It then gets no more copies that the client could acknowledge. */
  isGraceForDeadLetter = false
  /** True once a timeout is closing the connection. */
  isExpelled = false
  #state = NORMAL
  #stamp = Number.NEGATIVE_INFINITY
  /** The job at which the client fell silent, and whether no other one can be the cause. */
  #stuckOn: (Job & { isCertain: boolean }) | null = null
  /** The stamp of the latest entry that was sent alone. */
  #aloneStamp = Number.NEGATIVE_INFINITY

  get #held(): number {
    let held = 0
    for (const { inFlight } of this.participants) held += inFlight.size
    return held
  }

  /** True while entries wait because of a suspect. The client's silence may be the result of that. */
  get withholds(): boolean {
    return 'withholds' in this.#state && this.#state.withholds
  }

  /** Returns the time of a delivery, made unique so that it also gives the order. */
  stamp(nowMs: number): number {
    this.#stamp = Math.max(nowMs, this.#stamp + STAMP_STEP)
    if (this.#state.name === 'alone') this.#aloneStamp = this.#stamp
    return this.#stamp
  }

  /**
   * Begins to isolate an entry, unless another one is being isolated or a lift applies to it.
   * @param silenceMs the silence that lifts this isolation
   */
  request(owner: Participant, sequence: number, failures: number, silenceMs: number, nowMs: number): void {
    const state = this.#state
    const isFree = state.name === 'normal' || (state.name === 'lifted' && failures > state.failures)
    if (!isFree) return
    this.#state = { name: 'draining', owner, sequence, failures, sinceMs: nowMs, silenceMs, withholds: true }
  }

  /** Whether an entry may be sent. If so, the caller must send it. */
  admits(owner: Participant, sequence: number, nowMs: number): boolean {
    const state = this.#state
    if (this.isExpelled) return false
    if (state.name === 'normal' || state.name === 'lifted') return true
    if (isJob(state, owner, sequence) && this.#held === 0) {
      this.#state = { ...state, name: 'alone', sinceMs: nowMs, withholds: false }
      return true
    }
    state.withholds = true
    return false
  }

  /** A client that skips entries does not wait for a batch, so its silence lifts nothing. */
  liftIfDue(nowMs: number): void {
    const state = this.#state
    if (!('withholds' in state) || !state.withholds) return
    const isSilent = nowMs - Math.max(state.sinceMs, this.activeMs) >= state.silenceMs
    if (!isSilent || [...this.participants].some(({ awaitsTimeout }) => awaitsTimeout)) return
    this.#state = { name: 'lifted', failures: state.failures }
    this.activeMs = nowMs
  }

  /** Whether this entry is the only one in flight, and others must wait for it. */
  isolates(owner: Participant, sequence: number): boolean {
    return this.#state.name === 'alone' && isJob(this.#state, owner, sequence)
  }

  /** Whether the client can be working on no other entry, including those that have timed out. */
  isAlone(owner: Participant, sequence: number): boolean {
    return this.isolates(owner, sequence) && (this.#stuckOn === null || this.hangsOn(owner, sequence))
  }

  /** Unlike {@link isAlone}, this stays true after a silence has lifted the isolation. */
  wasSentAlone(owner: Participant, sequence: number): boolean {
    return owner.inFlight.get(sequence) === this.#aloneStamp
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

  /** Records that entries in flight are timing out because the client acknowledges nothing. */
  fellSilent(): void {
    const job = this.#stuckOn === null ? this.#oldestUnreached() : null
    if (job === null) return
    this.#stuckOn = { isCertain: this.#held === 1 || this.wasSentAlone(job.owner, job.sequence), ...job }
  }

  /** Whether this entry was the next to be acknowledged when the client fell silent. */
  isStuckOn(owner: Participant, sequence: number): boolean {
    return this.#stuckOn !== null && isJob(this.#stuckOn, owner, sequence)
  }

  /** Whether it also had the client to itself. Otherwise a later entry may have blocked its acknowledgement. */
  hangsOn(owner: Participant, sequence: number): boolean {
    return this.isStuckOn(owner, sequence) && this.#stuckOn!.isCertain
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
