/** A client holds this many ms of work, beyond what it needs for its rate. */
const WORK_MS = 2_000
/** A client that has acknowledged nothing for this many ms has stalled. */
export const STALL_MS = 600
/** The limit of a new connection. */
export const FIRST_LIMIT = 32
const LIMIT_MIN = 4
const LIMIT_MAX = 65_535
/** The limit after the first probe of a client that may acknowledge in batches. It fits a batch of a thousand. */
const PROBE_LIMIT = 1_024
/** The largest factor by which one round raises the limit. */
const GROWTH_MAX = 16
/** After this many ms, the latency of a round is estimated from the acknowledgements so far. */
const ROUND_MS_MAX = 10_000
/** The longest silence that counts as the time for a job. It bounds the wait for a probe. */
const JOB_MS_MAX = 30_000
/** Acknowledgements that are at most this many ms apart belong to one batch. */
const BATCH_GAP_MS = 5

interface Round {
  /** The message that filled the window. */
  id: number
  sentMs: number
  inFlight: number
  acknowledged: number
  firstAckMs: number
}

/**
 * Limits the unacknowledged messages of one client to what it needs for its rate, plus {@link WORK_MS} of work. More
 * would wait in its socket, where they delay its pings and no other member of its group can take them.
 *
 * A *round* times the message that fills the window. Below `WORK_MS`, the limit grows in proportion. Above it, the
 * client either queues messages or works on them in parallel. The next round shows which, because only the latency of
 * a queue follows the limit.
 *
 * A silent client may be waiting for the rest of a batch, so a *probe* raises the limit until it acknowledges.
 */
export class ClientWindow {
  #limit = FIRST_LIMIT
  /** The raised limit during a probe, or 0. */
  #probed = 0
  #probedMs = 0
  /** When the client last acknowledged, or got a message while it had none. */
  #activeMs = 0
  #hasAcknowledged = false
  #wasIdle = false
  /** The message that was sent last, or null once it is acknowledged. Older ones in flight were then probably omitted. */
  #newest: number | null = null
  /** The length of the latest stall. A silence that is not much longer is the client's usual time for a job. */
  #stallMs = 0
  #round: Round | null = null
  /** The previous round, if it took longer than `WORK_MS`. */
  #slowRound: { inFlight: number; latencyMs: number } | null = null
  #isParallel = false
  /** The number of acknowledgements that came together after the latest stall, and how many may still join them. */
  #batch = 0
  #batchLeft = 0

  readonly #firstProbeMs: number

  /** @param firstProbeMs how long a new client may work on its first message before it is taken to wait for a batch */
  constructor(firstProbeMs = STALL_MS) {
    this.#firstProbeMs = firstProbeMs
  }

  get limit(): number {
    return Math.max(this.#limit, this.#probed, 2 * this.#batch, this.isBatching ? PROBE_LIMIT : 0)
  }

  get isBatching(): boolean {
    return this.#batch >= FIRST_LIMIT
  }

  /** For how many ms the client has acknowledged nothing. Valid only while messages are in flight. */
  silenceMs(nowMs: number): number {
    return nowMs - this.#activeMs
  }

  /** Whether the client is silent although it has enough messages to work on. */
  isStalled(inFlight: number, nowMs: number): boolean {
    if (this.#newest === null) return false
    return inFlight > (this.isBatching ? this.#batch : 0) && this.silenceMs(nowMs) >= STALL_MS
  }

  /** When a silent client should be checked again, in ms from now. The interval grows with the silence. */
  checkInMs(nowMs: number): number {
    const silenceMs = this.silenceMs(nowMs)
    return Math.ceil(silenceMs < STALL_MS ? STALL_MS - silenceMs : Math.max(STALL_MS, silenceMs / 4))
  }

  /** @param inFlight includes this message */
  sent(id: number, inFlight: number, nowMs: number): void {
    if (inFlight === 1 || this.#newest === null) {
      this.#activeMs = nowMs
      this.#batchLeft = 0
    }
    this.#newest = id
    this.#wasIdle = inFlight === 1 || (this.#wasIdle && inFlight < FIRST_LIMIT)
    if (this.#round === null && inFlight >= this.limit)
      this.#round = { id, sentMs: nowMs, inFlight, acknowledged: 0, firstAckMs: 0 }
  }

  /** Records that the broker dropped a message after {@link sent}. That says nothing about the client's speed. */
  skipped(): void {
    if (this.#round?.acknowledged === 0) this.#round = null
  }

  /** @param inFlight includes this message */
  acknowledged(id: number, inFlight: number, nowMs: number): void {
    this.#countBatch(inFlight, this.silenceMs(nowMs))
    this.#activeMs = nowMs
    this.#hasAcknowledged = true
    if (id === this.#newest) this.#newest = null
    if (this.#probed > 0) this.#limit = Math.max(this.#limit, Math.min(inFlight, 2 * PROBE_LIMIT))
    this.#probed = 0
    const round = this.#round
    if (round === null) return
    if (round.acknowledged === 0) round.firstAckMs = nowMs
    const elapsedMs = nowMs - round.sentMs
    // The count ends a round whose message the client never acknowledges.
    if (++round.acknowledged >= round.inFlight || id === round.id) this.#endRound(round, elapsedMs)
    else if (elapsedMs >= ROUND_MS_MAX) this.#endRound(round, (elapsedMs * round.inFlight) / round.acknowledged)
  }

  /** Raises the limit if the window is full and the client has been silent for long enough. */
  probe(inFlight: number, nowMs: number): void {
    const silenceMs = this.silenceMs(nowMs)
    if (inFlight < this.limit || silenceMs < Math.max(this.#firstProbeMs, 2 * this.#stallMs)) return
    const mayBatch = !this.#hasAcknowledged
    // The limit grows in proportion to the silence. A client that has acknowledged before has probably only paused.
    const intervalMs = Math.max(mayBatch ? 0 : 2 * WORK_MS, silenceMs / 2)
    if (nowMs - Math.max(this.#probedMs, this.#activeMs) < intervalMs) return
    this.#probed = Math.min(LIMIT_MAX, Math.max(2 * inFlight, mayBatch ? PROBE_LIMIT : 0))
    this.#probedMs = nowMs
    this.#round = null
  }

  #countBatch(inFlight: number, silenceMs: number): void {
    if (silenceMs >= STALL_MS) {
      this.#stallMs = Math.min(silenceMs, JOB_MS_MAX)
      this.#batch = 1
      this.#batchLeft = inFlight - 1
    } else if (this.#batchLeft > 0 && silenceMs <= BATCH_GAP_MS) {
      this.#batch++
      this.#batchLeft--
    } else {
      this.#batchLeft = 0
      // A client that promptly acknowledges a few messages does not wait for batches.
      if (this.#wasIdle) this.#batch = this.#stallMs = 0
    }
  }

  #endRound({ inFlight, acknowledged, sentMs, firstAckMs }: Round, latencyMs: number): void {
    const before = this.#slowRound
    let limit = inFlight * Math.min(GROWTH_MAX, WORK_MS / Math.max(1, latencyMs))
    this.#round = null
    this.#slowRound = latencyMs > WORK_MS ? { inFlight, latencyMs } : null
    if (this.#slowRound === null) {
      // If the acknowledgements of a whole window arrive together, their latency was not time in a queue.
      const isTogether = acknowledged >= FIRST_LIMIT && firstAckMs - sentMs >= 0.9 * latencyMs
      if (isTogether) limit = GROWTH_MAX * inFlight
      else if (this.isBatching) limit = Math.max(limit, 4 * inFlight)
    } else if (before !== null && isIndependent(inFlight / before.inFlight, latencyMs / before.latencyMs)) {
      this.#isParallel = true
      limit = Math.max(2 * inFlight, before.inFlight)
    } else if (inFlight <= LIMIT_MIN) limit = 2 * LIMIT_MIN
    // The step is large enough for the next round to show its effect, and small for a client that may lose rate by it.
    else limit = this.#isParallel ? 0.7 * inFlight : Math.min(limit, 0.7 * inFlight)
    this.#limit = Math.min(LIMIT_MAX, Math.max(LIMIT_MIN, Math.floor(limit)))
  }
}

/** Whether the latency changed much less than the messages in flight did. Both arguments are ratios of two rounds. */
function isIndependent(inFlight: number, latency: number): boolean {
  return Math.abs(Math.log(latency)) < Math.abs(Math.log(inFlight)) / 2
}
