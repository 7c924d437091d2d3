import type { RangeDescriptor } from '../../range/coprocessor.ts'
import { type Decision, electorateOf, Majority } from '../health/majority.ts'
import type { KeySpan, Outcome, ScrubRequest, ScrubVote, Verification } from './contract.ts'
import { type HashedSegment, spansFrom } from './digest.ts'
import { type ScrubPeers, textOf } from './peers.ts'
import type { ScrubbedReplica, ScrubContext } from './scrub-context.ts'
import type { OwnVote, ScrubVoter } from './voter.ts'

/** A segment is hashed without interruption, in a few ms. One that is awaited is larger, to save round trips. */
const PERIODIC_SEGMENT = { recordsMax: 2_048, bytesMax: 512 * 1024 }
const URGENT_SEGMENT = { recordsMax: 8_192, bytesMax: 4 * 1024 * 1024 }
/** The leader ends a segment after this long, for all replicas. A cold disk or many tombstones make records slow to read. */
const SEGMENT_MS_MAX = 15
/** The timeouts of a segment's attempts, in ms. The last one repeats. */
const TIMEOUTS_MS = [1_000, 2_000, 4_000]
/** A snapshot or query stops waiting for a running replica's vote on one segment after this long. */
const PATIENCE_MS = 7_000
const RETRY_MS = 20

export interface ComparisonOptions {
  spans: readonly KeySpan[]
  /** True for a pass, which verifies every replica. Otherwise only the leader's data is in question. */
  isPass: boolean
  /** If true, each segment starts the next. Otherwise the caller does, with {@link Comparison.step}. */
  urgent: boolean
  /** Called after each verified segment, and at the end. */
  progressed(comparison: Comparison): void
}

export interface ComparisonParts {
  replica: ScrubbedReplica
  voter: ScrubVoter
  peers: ScrubPeers
  context: ScrubContext
}

/** One attempt to compare one segment. */
interface Round {
  request: ScrubRequest
  descriptor: RangeDescriptor
  /** The stores that got the request and have not responded. */
  pending: Set<string>
  missed: Set<string>
  votes: Map<string, string>
  own: Exclude<OwnVote, string> | null
}

/**
 * Compares some spans of a range among its replicas, one segment at a time. It runs on the leader, and names its commit
 * index in each request. No follower can be past that index, because a later commit travels behind the request. A
 * comparison therefore needs no log entry, and leaves a quiesced group asleep.
 */
export class Comparison implements Verification {
  position: Uint8Array
  outcome: Outcome | null = null
  segments = 0
  bytes = 0
  /** The replicas that have agreed in every segment. */
  agreeing: RangeDescriptor['replicas']
  readonly beganMs: number
  readonly urgent: boolean
  readonly #parts: ComparisonParts
  readonly #options: ComparisonOptions
  readonly #term: number
  readonly #version: number
  #round: Round | null = null
  #attempts = 0
  #firstAttemptMs = 0
  /** The stores that sufficed for the last segment. Only they get the next, which spares a slow replica. */
  #sufficient: ReadonlySet<string> | null = null
  #stepMs = 0
  #cancelTimer: (() => void) | null = null

  constructor(parts: ComparisonParts, options: ComparisonOptions) {
    const { replica, context } = parts
    const { replicas, epoch } = replica.range.latest
    this.#parts = parts
    this.#options = options
    this.#term = replica.group.term
    this.#version = epoch.version
    this.position = options.spans[0]!.start
    this.agreeing = [...replicas]
    this.beganMs = context.clock.monotonic()
    this.urgent = options.urgent
  }

  get awaitsStep(): boolean {
    return !this.urgent && this.#round === null
  }

  /** Starts comparing the next segment. The caller flushes the outbox. */
  step(): void {
    const { replica, voter, peers, context } = this.#parts
    const { range, group } = replica
    if (this.#isObsolete) return this.#end('failed')
    const asked = this.#storesToAsk()
    if (asked.length === 0 && !this.#options.isPass) return this.#end('alone')
    const startMs = context.clock.monotonic()
    if (this.#attempts === 0) this.#firstAttemptMs = startMs
    const request: ScrubRequest = {
      type: 'scrub-request',
      range: range.latest.id,
      term: this.#term,
      round: ++peers.rounds,
      index: Math.max(range.applied.index, group.status().commit),
      urgent: this.urgent,
      segment: {
        spans: spansFrom(this.#options.spans, this.position),
        ...(this.urgent ? URGENT_SEGMENT : PERIODIC_SEGMENT),
      },
    }
    const round: Round = {
      request,
      descriptor: range.latest,
      pending: new Set(asked),
      missed: new Set(),
      votes: new Map(),
      own: null,
    }
    this.#round = round
    const own = request.index === range.applied.index ? voter.hashNow(request, SEGMENT_MS_MAX) : null
    if (own !== null && typeof own === 'object' && own.next !== null) request.segment.recordsMax = own.records
    for (const store of asked) context.outbox.send(store, request)
    const timeoutMs = range.dataDispute === null ? TIMEOUTS_MS[this.#attempts] : undefined
    this.#after(timeoutMs ?? TIMEOUTS_MS.at(-1)!, () => this.#conclude(round, true))
    this.#stepMs = context.clock.monotonic() - startMs
    if (own === null) voter.hash(request, (vote) => this.#ownVote(round, vote))
    else this.#ownVote(round, own)
  }

  /** Returns false if the vote is not for this comparison's current round. */
  receive(from: string, { term, round: number, vote }: ScrubVote): boolean {
    const round = this.#round
    if (round?.request.round !== number || term !== this.#term) return false
    if (!round.pending.delete(from)) return true
    if (vote === 'missed') round.missed.add(from)
    else if (vote !== 'none') round.votes.set(from, textOf(vote))
    this.#concludeIfComplete(round)
    return true
  }

  cancel(): void {
    this.#end('failed')
  }

  get #isObsolete(): boolean {
    const { range, group } = this.#parts.replica
    if (range.halted !== null) return true
    if (!group.leads || group.term !== this.#term) return true
    // After a split, some of the keys that the caller has read can no longer be compared here.
    return !this.#options.isPass && (range.dispute !== null || range.latest.epoch.version !== this.#version)
  }

  #storesToAsk(): string[] {
    const { peers, replica } = this.#parts
    const stores = peers.list().map(({ store }) => store)
    if (this.#options.isPass) return stores
    const electors = stores.filter((store) => this.#counts(replica.range.latest, store))
    const sufficient = electors.filter((store) => this.#sufficient?.has(store))
    return sufficient.length > 0 ? sufficient : electors
  }

  #counts(descriptor: RangeDescriptor, store: string): boolean {
    const { voters, witnesses } = electorateOf(descriptor, this.#parts.context.isCache)
    return voters.includes(store) || witnesses.includes(store)
  }

  #ownVote(round: Round, vote: OwnVote): void {
    if (round !== this.#round) return
    if (typeof vote === 'string') return this.#end('failed')
    if (vote.hasHoles) return this.#advance(vote)
    round.own = vote
    round.votes.set(this.#parts.context.storeId, textOf(vote))
    this.#concludeIfComplete(round)
  }

  #decide({ votes, descriptor }: Round): Decision<string> {
    const { isCache, storeId } = this.#parts.context
    return Majority.decide({ votes, leader: storeId, ...electorateOf(descriptor, isCache) })
  }

  #concludeIfComplete(round: Round): void {
    if (round.own === null) return
    const { peers, replica } = this.#parts
    const { winner, differ } = this.#decide(round)
    const isEnough = winner !== undefined && (differ || !this.#options.isPass)
    const needsAll = winner === undefined && (differ || replica.range.dataDispute !== null || this.#lacksWitness(round))
    if (isEnough || [...round.pending].every((store) => !needsAll && peers.silent.has(store)))
      this.#conclude(round, false)
  }

  /** Whether a replica other than the leader has cast a vote that counts. */
  #hasWitness({ votes, descriptor }: Round): boolean {
    return [...votes.keys()].some((store) => store !== this.#parts.context.storeId && this.#counts(descriptor, store))
  }

  /** Whether no such vote was cast, although a running replica could cast one. */
  #lacksWitness(round: Round): boolean {
    const { pending, missed, descriptor } = round
    if (this.#hasWitness(round)) return false
    const electors = this.#parts.peers.list().filter(({ store }) => this.#counts(descriptor, store))
    return electors.some(({ store, isRunning }) => missed.has(store) || (isRunning && pending.has(store)))
  }

  #conclude(round: Round, timedOut: boolean): void {
    const { peers, replica } = this.#parts
    const { own, votes, pending, missed, request, descriptor } = round
    if (timedOut) for (const store of pending) peers.silent.add(store)
    if (this.#isObsolete) return this.#end('failed')
    if (own === null) return this.#retry()
    const { winner, differ } = this.#decide(round)
    if (winner === undefined && !this.#mayGoOnWithoutMajority(round, differ)) return
    // This precedes the verdicts, because a disputed follower would refuse the leadership of an outvoted leader.
    if (replica.range.dataDispute !== null) peers.announce({ type: 'settled' })
    if (winner !== undefined) {
      const decided = { term: this.#term, index: request.index, winner, replicas: descriptor.replicas }
      peers.decide(request.round, decided, votes)
      if (winner !== textOf(own)) return this.#end('failed')
    }
    const isIncomplete = missed.size > 0 || (timedOut && pending.size > 0)
    if (this.#options.isPass && isIncomplete && this.#attempts < TIMEOUTS_MS.length - 1) return this.#retry()
    this.agreeing = this.agreeing.filter(({ store }) => votes.get(store) === textOf(own))
    if (!this.#options.isPass && winner !== undefined && !differ) this.#sufficient = new Set(votes.keys())
    this.#advance(own)
  }

  /** Returns true if the votes agree and no more are to be had. Otherwise repeats the round or ends the comparison. */
  #mayGoOnWithoutMajority(round: Round, differ: boolean): boolean {
    const { peers, replica } = this.#parts
    const isIncomplete = [...round.pending, ...round.missed].some((store) => this.#counts(round.descriptor, store))
    const isDisputed = differ || (isIncomplete && replica.range.dataDispute !== null)
    if (this.#sufficient !== null || (differ && isIncomplete && this.#attempts === 0)) this.#retry()
    else if (isDisputed) {
      peers.announce({ type: 'disputed', key: this.position })
      this.#end('failed')
    } else if (this.#lacksWitness(round)) this.#retry()
    else if (!this.#options.isPass && !this.#hasWitness(round)) this.#end('alone')
    else return true
    return false
  }

  #retry(): void {
    const waitedMs = this.#parts.context.clock.monotonic() - this.#firstAttemptMs
    if (this.#sufficient === null && !this.#options.isPass && waitedMs >= PATIENCE_MS) return this.#end('timed-out')
    this.#sufficient = null
    this.#continueIn(RETRY_MS * ++this.#attempts)
  }

  #advance({ next, bytes }: HashedSegment): void {
    this.segments++
    this.bytes += bytes
    if (next === null || spansFrom(this.#options.spans, next).length === 0) return this.#end('agreed')
    this.position = next
    this.#attempts = 0
    // Waiting for the votes has left the event loop free already. A replica that is alone must pause instead.
    this.#continueIn(this.#round!.votes.size > 1 ? 0 : this.#stepMs)
    this.#options.progressed(this)
  }

  #continueIn(delayMs: number): void {
    this.#round = null
    this.#cancelTimer?.()
    if (this.urgent) this.#after(Math.ceil(delayMs), () => this.step())
  }

  #after(delayMs: number, callback: () => void): void {
    const { clock, outbox } = this.#parts.context
    this.#cancelTimer = clock.after(delayMs, () => {
      callback()
      outbox.flush()
    })
  }

  #end(outcome: Outcome): void {
    if (this.outcome !== null) return
    this.outcome = outcome
    this.#round = null
    this.#cancelTimer?.()
    this.#options.progressed(this)
  }
}
