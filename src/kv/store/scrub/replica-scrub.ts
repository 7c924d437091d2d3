import { BrokerError } from '../../../base/errors.ts'
import { FIRST_KEY } from '../../engine/bytes.ts'
import { Audit } from './audit.ts'
import { Comparison, type ComparisonOptions, type ComparisonParts } from './comparison.ts'
import type { KeySpan, ScrubPacket, ScrubRequest, Verification } from './contract.ts'
import { ScrubPeers } from './peers.ts'
import type { ScrubbedReplica, ScrubContext } from './scrub-context.ts'
import { ScrubVoter } from './voter.ts'

/** A follower repeats its request for a pass after this long, or after the shorter time if a caller is waiting. */
const WANTED_MS = 5_000
const URGENTLY_WANTED_MS = 200
/** A pass that has failed is repeated after this long. */
const RETRY_MS = 1_000
/** {@link ReplicaScrub.verify} rejects after this long, which is below the timeout of an API client. */
const VERIFY_MS_MAX = 10_000
/**
 * A caller that accepts an earlier pass accepts it for at least this multiple of an urgent pass's duration. Otherwise a
 * backup would need both longer passes and more of them as the range grows.
 */
const VALID_DURATIONS = 10

/** The scrub of one replica: it decides when a pass is due, and routes the scrub's packets. README.md has the protocol. */
export class ReplicaScrub {
  readonly voter: ScrubVoter
  readonly audit: Audit
  readonly openedMs: number
  /** Set if the data has been on the disk while the node was stopped. It is then verified without waiting for the interval. */
  isFromDisk = false
  /** The pass that this replica leads. */
  pass: Comparison | null = null
  readonly #parts: ComparisonParts
  readonly #comparisons = new Set<Comparison>()
  /** The checks of the callers of {@link verify}. */
  readonly #waiters = new Set<() => void>()
  #isWanted = false
  #notBeforeMs = Number.NEGATIVE_INFINITY
  #askedMs = Number.NEGATIVE_INFINITY
  /** The time of a call of {@link verify} that timed out. Its retry continues the wait. */
  #resumedSinceMs: number | null = null
  /** The duration of the last pass that a caller of {@link verify} waited for. */
  #urgentPassMs = 0
  #closed = false

  constructor(replica: ScrubbedReplica, context: ScrubContext) {
    const voter = new ScrubVoter(replica, context)
    this.voter = voter
    this.audit = new Audit(replica, context, (reason) => voter.damaged(reason))
    this.openedMs = context.clock.monotonic()
    this.#parts = { replica, voter, context, peers: new ScrubPeers(replica, voter, context) }
  }

  /** Whether a check that last began at `lastMs` is due in the interval that began at `periodMs`. */
  isDue(lastMs: number, periodMs: number): boolean {
    return lastMs < periodMs && (this.isFromDisk || this.openedMs < periodMs)
  }

  /** Begins a pass if one is due, or requests it from the leader. */
  plan(periodMs: number): void {
    const { replica, context } = this.#parts
    const { beganMs } = this.voter.passed
    const isDisputed = replica.range.dataDispute !== null
    if (!this.#coordinates) {
      if (isDisputed || (this.isFromDisk && !Number.isFinite(beganMs))) this.#ask(false)
    } else if (this.pass === null && context.clock.monotonic() >= this.#notBeforeMs) {
      if (isDisputed || this.#isWanted || this.isDue(beganMs, periodMs)) this.#beginPass(this.voter.resumeKey, false)
    }
  }

  /** On the leader, compares spans that it has just read with other replicas. `progressed` may be called before this returns. */
  compare(spans: readonly KeySpan[], progressed: (verification: Verification) => void): Verification {
    const comparison = this.#begin({ spans, isPass: false, urgent: true, progressed })
    comparison.step()
    return comparison
  }

  /** Resolves once this replica has passed a pass that began after the call, or ended at most `ageMsMax` before it. */
  verify(ageMsMax: number): Promise<void> {
    const { replica, context } = this.#parts
    const { clock, outbox } = context
    const calledMs = clock.monotonic()
    const sinceMs = this.#resumedSinceMs ?? calledMs
    return new Promise((resolve, reject) => {
      let cancelTimer = () => {}
      const end = (failure: string | null) => {
        this.#waiters.delete(check)
        if (failure === null) return resolve()
        const { id } = replica.range.latest
        reject(new BrokerError('UNAVAILABLE', `Cannot verify this node's replica of range "${id}": ${failure}`))
      }
      const check = () => {
        cancelTimer()
        const { beganMs, endedMs } = this.voter.passed
        const failure = this.#closed ? 'it was closed' : (replica.range.halted ?? replica.range.dispute)
        const isFresh = beganMs >= sinceMs && endedMs > calledMs - VERIFY_MS_MAX
        if (isFresh) this.#urgentPassMs = endedMs - beganMs
        const validMs = Math.max(ageMsMax, VALID_DURATIONS * this.#urgentPassMs)
        if (failure !== null || isFresh || (ageMsMax > 0 && endedMs > calledMs - validMs)) {
          this.#resumedSinceMs = null
          return end(failure)
        }
        if (clock.monotonic() - calledMs >= VERIFY_MS_MAX) {
          this.#resumedSinceMs = sinceMs
          return end('the comparison has not finished yet')
        }
        cancelTimer = clock.after(URGENTLY_WANTED_MS, check)
        if (this.#coordinates) this.#hurry()
        else this.#ask(true)
        outbox.flush()
      }
      this.#waiters.add(check)
      check()
    })
  }

  receive(from: string, packet: ScrubPacket): void {
    const { peers, replica, context } = this.#parts
    peers.silent.delete(from)
    if (packet.type === 'scrub-request') this.#respond(from, packet)
    else if (packet.type === 'scrub-vote') {
      context.scrubBudget.rest(packet.restMs)
      if (![...this.#comparisons].some((each) => each.receive(from, packet))) peers.judgeLate(from, packet)
    } else if (packet.type === 'scrub-verdict') {
      if (packet.replica !== replica.group.replica) return
      this.voter.accept(packet.verdict)
      this.#askedMs = Number.NEGATIVE_INFINITY
      this.#notify()
    } else if (replica.group.established && replica.range.halted === null) {
      if (packet.urgent) this.#hurry()
      else if (!this.pass?.agreeing.some(({ store }) => store === from)) this.#isWanted = true
    }
  }

  close(): void {
    this.#closed = true
    this.audit.close()
    for (const comparison of this.#comparisons) comparison.cancel()
    this.#notify()
  }

  get #coordinates(): boolean {
    return this.#parts.replica.group.established
  }

  #respond(leader: string, request: ScrubRequest): void {
    const { outbox, scrubBudget } = this.#parts.context
    const { range, term, round, urgent } = request
    this.voter.hash(request, (own) => {
      const vote = typeof own === 'string' ? own : own.hasHoles ? 'none' : { records: own.records, hash: own.hash }
      outbox.send(leader, { type: 'scrub-vote', range, term, round, vote, restMs: urgent ? 0 : scrubBudget.restMs })
    })
  }

  #ask(urgent: boolean): void {
    const { replica, context } = this.#parts
    const { leaderStore, leads } = replica.group
    const nowMs = context.clock.monotonic()
    if (leaderStore === null || leads || (!urgent && nowMs - this.#askedMs < WANTED_MS)) return
    this.#askedMs = nowMs
    context.outbox.send(leaderStore, { type: 'scrub-wanted', range: replica.range.latest.id, urgent })
  }

  /** Replaces the periodic pass by one without a rate limit. */
  #hurry(): void {
    if (this.pass?.urgent || this.#parts.replica.range.dataDispute !== null) return
    this.pass?.cancel()
    this.#beginPass(FIRST_KEY, true).step()
  }

  #beginPass(start: Uint8Array, urgent: boolean): Comparison {
    const { peers, context } = this.#parts
    const isWhole = start.length === 0
    if (isWhole) this.#isWanted = false
    const progressed = ({ outcome, beganMs, agreeing }: Comparison) => {
      if (outcome === null) return
      const nowMs = context.clock.monotonic()
      this.pass = null
      if (outcome !== 'agreed') {
        this.#notBeforeMs = nowMs + RETRY_MS
        return
      }
      this.voter.resumeKey = FIRST_KEY
      if (!isWhole) return
      peers.announce({ type: 'passed', tookMs: Math.floor(nowMs - beganMs) }, agreeing)
      this.#notify()
    }
    return (this.pass = this.#begin({ spans: [{ start }], isPass: true, urgent, progressed }))
  }

  #begin(options: ComparisonOptions): Comparison {
    const progressed = (comparison: Comparison) => {
      if (comparison.outcome !== null) this.#comparisons.delete(comparison)
      // Only a pass over the disputed segment may settle a dispute.
      if (!options.isPass && this.#parts.replica.range.dataDispute !== null) this.pass?.cancel()
      options.progressed(comparison)
    }
    const comparison = new Comparison(this.#parts, { ...options, progressed })
    this.#comparisons.add(comparison)
    return comparison
  }

  #notify(): void {
    for (const check of [...this.#waiters]) if (this.#waiters.has(check)) check()
  }
}
