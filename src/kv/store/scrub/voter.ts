import { murmurStep } from '../../../base/bytes/hash.ts'
import { earlierEnd, FIRST_KEY, laterStart } from '../../engine/bytes.ts'
import { type ReadOptions, VERIFY } from '../../engine/damage.ts'
import { isReadFailure } from '../../engine/disk/errors.ts'
import { PERIODIC_SCAN_MS_MAX, ScanTimeout } from '../../engine/scan.ts'
import type { ScrubRequest, Segment, Verdict } from './contract.ts'
import { type HashedSegment, hashSegment } from './digest.ts'
import type { ScrubbedReplica, ScrubContext } from './scrub-context.ts'

/** Maximum requests that wait for a lagging replica. Beyond it, the oldest is missed. */
const WAITING_MAX = 1_024
const PERIODIC: ReadOptions = { verify: true, msMax: PERIODIC_SCAN_MS_MAX }
const AROUND_DAMAGE: ReadOptions = { verify: true, onSkip: () => {} }
const DISPUTE =
  'the stored data of its replicas differs, and no checksum has a majority; start the missing voters, or recover the range'

/** A segment with `hasHoles` was read around damage by a sole voter. Its digest must not be compared. */
export type OwnVote = (HashedSegment & { hasHoles?: true }) | 'missed' | 'none'

type HashRequest = Pick<ScrubRequest, 'index' | 'segment' | 'urgent'>

/** One replica's part in a comparison, on leaders and followers alike: it hashes segments and acts on verdicts. */
export class ScrubVoter {
  /** When the last pass that this replica passed began and ended, on the monotonic clock. */
  passed = { beganMs: Number.NEGATIVE_INFINITY, endedMs: Number.NEGATIVE_INFINITY }
  /** Where the periodic pass stands, so that a new leader continues it. During a dispute, the disputed segment's start. */
  resumeKey: Uint8Array = FIRST_KEY
  readonly #replica: ScrubbedReplica
  readonly #context: ScrubContext
  #waiting: { request: HashRequest; done(vote: OwnVote): void }[] = []

  constructor(replica: ScrubbedReplica, context: ScrubContext) {
    this.#replica = replica
    this.#context = context
  }

  /** Hashes a segment at the moment when the replica has applied exactly the requested index. */
  hash(request: HashRequest, done: (vote: OwnVote) => void): void {
    if (this.#waiting.push({ request, done }) > WAITING_MAX) this.#waiting.shift()!.done('missed')
    this.applied()
  }

  /** Hashes a segment at the applied index, but ends it after `msMax`. */
  hashNow(request: HashRequest, msMax: number): OwnVote {
    return this.#vote(request, this.#context.clock.monotonic() + msMax)
  }

  /** Called after each applied entry. */
  applied(): void {
    if (this.#waiting.length === 0) return
    const { applied, halted } = this.#replica.range
    const isDue = ({ index }: HashRequest) => halted !== null || index <= applied.index
    const due = this.#waiting.filter(({ request }) => isDue(request))
    this.#waiting = this.#waiting.filter(({ request }) => !isDue(request))
    for (const { request, done } of due) done(this.#vote(request))
  }

  accept(verdict: Verdict): void {
    const { range } = this.#replica
    const { clock, log } = this.#context
    if (verdict.type === 'disputed' && range.dataDispute === null) {
      log.error({ range: range.latest.id, reason: DISPUTE }, 'Range stopped: its replicas differ')
    }
    range.dataDispute = verdict.type === 'disputed' ? DISPUTE : null
    if (verdict.type === 'disputed') this.resumeKey = verdict.key
    if (verdict.type === 'passed')
      this.passed = { beganMs: clock.monotonic() - verdict.tookMs, endedMs: clock.monotonic() }
    if (verdict.type === 'outvoted')
      this.#halt(`its stored data differs from the majority's after entry ${verdict.index}`)
  }

  /** Handles damage that needs no comparison. A sole voter cannot be rebuilt, so it keeps serving. */
  damaged(reason: string): void {
    const { group, range } = this.#replica
    if (!group.singleVoter) return this.#halt(reason)
    this.#context.repair?.report({ kind: 'replica', range: range.latest.id, detail: reason })
  }

  #halt(reason: string): void {
    const { range } = this.#replica
    if (range.halted !== null) return
    range.haltDamaged(reason)
    this.#context.outvoted(range.latest.id)
  }

  #vote({ index, segment, urgent }: HashRequest, untilMs = Number.POSITIVE_INFINITY): OwnVote {
    const { range, group } = this.#replica
    const { clock, scrubBudget } = this.#context
    if (range.halted !== null) return 'none'
    if (index < range.applied.index) return 'missed'
    const startMs = clock.monotonic()
    const mayWait = !urgent && range.dataDispute === null
    const whole = this.#read(segment, mayWait ? PERIODIC : VERIFY, untilMs)
    const hashed = whole ?? (group.singleVoter ? this.#read(segment, AROUND_DAMAGE, untilMs) : null)
    if (hashed === 'missed') {
      scrubBudget.spend(startMs, 0)
      return hashed
    }
    if (hashed === null) return 'none'
    scrubBudget.bytes += hashed.bytes
    if (!urgent) scrubBudget.spend(startMs, hashed.bytes)
    if (mayWait) this.resumeKey = hashed.next === null ? FIRST_KEY : segment.spans[0]!.start
    return whole === null ? { ...hashed, hasHoles: true } : hashed
  }

  /** Returns null at damage, which the engine has then reported, and `missed` after a timeout. */
  #read(segment: Segment, options: ReadOptions, untilMs: number): HashedSegment | 'missed' | null {
    const { range, group } = this.#replica
    const { service, start, end } = range.latest
    const from = segment.spans[0]!.start
    const bounds = { start: laterStart(start, from), end: earlierEnd(end, segment.spans.at(-1)!.end) }
    // The first segment also covers the replicated state that lies outside the key space's keys.
    const seed = from.length === 0 ? murmurStep(range.applied.hash, range.streams.hash()) : 0
    try {
      const stored = this.#context.engine.cursor(service, bounds, options)
      const isLate = () => this.#context.clock.monotonic() >= untilMs
      return hashSegment(range.deferred.over(stored, bounds), segment, seed, isLate)
    } catch (error) {
      if (error instanceof ScanTimeout) return 'missed'
      if (!isReadFailure(error)) throw error
      if (!group.singleVoter) this.#halt(`its data cannot be read: ${error.message}`)
      return null
    }
  }
}
