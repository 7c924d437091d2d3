import { BrokerError } from '../../../base/errors.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'
import { areAdjacent, type MergeState, sameStores, storesOf } from '../../range/merge.ts'
import type { MergeProposal } from '../../range/range.ts'
import type { RaftGroup } from '../replica/raft-group.ts'
import type { MergeRequest, MergeResponse } from '../transport/packet.ts'

/** The operations and state of a replica that the protocol for merging two ranges uses. */
export interface MergingReplica {
  readonly id: string
  readonly halted: string | null
  readonly group: RaftGroup
  readonly range: { readonly latest: RangeDescriptor; readonly descriptor: RangeDescriptor; readonly merge: MergeState }
  /** The highest applied log index whose writes are in the storage engine. */
  readonly persistedAppliedIndex: number
  readonly merger: Merger
  /**
   * Returns the reason why the range's set of replicas may change soon, which rules out a merge for now. Returns null
   * if the set is stable.
   */
  unsettled(): string | null
  /**
   * Proposes the log entry that `make` returns, as one step of a range merge. If `make` throws, `answer` is called with
   * the error.
   */
  proposeMerge(make: () => MergeProposal, answer: (error: Error | null) => void): void
}

/**
 * A range merge that is not ready to commit within this time is cancelled, because the right-hand range is unavailable
 * meanwhile.
 */
const ATTEMPT_MS_MAX = 5_000

type Callback = (error: Error | null) => void

/**
 * Merges a range into its left-hand neighbour. It runs on the leaders of both ranges. The left leader asks the right
 * range to stop serving requests (freeze), and then commits the merge. If it cancels the merge instead, it asks the
 * right range to resume (thaw). Raft log entries are shown in brackets:
 *
 *     left                                           right
 *     begin --> [merge-begin]
 *     tick  -------- request: freeze --------------> [freeze]
 *     response <---- frozen: all replicas have it --
 *        '--> [merge-commit], or on timeout or refusal: [merge-cancel]
 *     tick  -------- request: thaw ----------------> [thaw]
 *     response <---- thawed ------------------------
 *        '--> [merge-end]
 *
 * This class keeps no essential state. A new leader resumes the merge from the log entries that it has applied.
 */
export class Merger {
  readonly #replica: MergingReplica
  /** The monotonic time, in ms, at which this leader first saw the current merge attempt. */
  #sinceMs: number | null = null
  /**
   * True while a log entry that was proposed for a range merge has no result yet. The merge takes no further step until
   * then.
   */
  #proposing = false
  /** The completion callback of the caller that started the range merge. */
  #waiting: Callback | null = null
  #reason = ''

  constructor(replica: MergingReplica) {
    this.#replica = replica
  }

  /** True if this replica is the leader of a range that is in the process of absorbing its right-hand neighbour. */
  get busy(): boolean {
    return this.#replica.group.leads && this.#replica.range.merge.taking !== null
  }

  /** Returns an error if a merge currently forbids changing the replica set, and otherwise null. */
  changeRefusal(): BrokerError | null {
    const { id, range } = this.#replica
    const { taking, frozen } = range.merge
    if (!this.#proposing && frozen === null && (taking === null || taking.cancelled)) return null
    return new BrokerError('CONFLICT', `Cannot change the replicas of range "${id}": a merge is in progress`)
  }

  /**
   * Starts merging the right-hand neighbour into this range. `done` is called when the merge commits or is cancelled,
   * or when this replica stops leading.
   */
  begin(right: RangeDescriptor, done: Callback): void {
    this.#propose(
      () => {
        const left = this.#replica.range.latest
        const objection = this.#beginObjection(left, right)
        if (objection !== null) throw refusal(left.id, right.id, objection)
        const { version } = right.epoch
        const { confVersion } = left.epoch
        return { type: 'merge-begin', right: right.id, version, confVersion, stores: storesOf(right) }
      },
      (error) => {
        if (error !== null) return done(error)
        this.#sinceMs = null
        this.#waiting = done
      },
    )
  }

  /**
   * Takes the next step in merging two adjacent ranges. Runs on the leader of the left-hand range. Returns the request
   * to send to the right-hand range's leader, if any.
   */
  tick(nowMs: number, right: MergingReplica | undefined): MergeRequest | null {
    const { taking } = this.#replica.range.merge
    if (taking === null || this.#proposing || !this.#replica.group.established) return null
    this.#sinceMs ??= nowMs
    const { version, stores, cancelled } = taking
    // A cancelled merge of two ranges is over only once the right-hand range serves requests again. That range shows
    // this by incrementing its `epoch.version`.
    const isOver = cancelled && right !== undefined && right.range.descriptor.epoch.version > version
    if (isOver) this.#decide('merge-end', '')
    else if (!cancelled && nowMs - this.#sinceMs >= ATTEMPT_MS_MAX) {
      this.#decide('merge-cancel', `timed out waiting for the replicas of range "${taking.right}"`)
    } else return { type: 'merge-ask', range: taking.right, left: this.#replica.id, version, stores, thaw: cancelled }
    return null
  }

  /**
   * Handles the left neighbour's request that this range stop serving so that the two can merge, or resume serving.
   * Returns null if this replica is not the leader or cannot respond yet.
   */
  handleRequest({ left, version, stores, thaw }: MergeRequest): MergeResponse | null {
    const { range, group } = this.#replica
    if (!group.leads || !group.established || this.#proposing) return null
    const { latest, merge } = range
    const answer = { range: left, right: latest.id, version }
    const refused = (reason: string): MergeResponse => ({
      type: 'merge-answer',
      ...answer,
      state: 'refused',
      reason,
      descriptor: null,
      index: 0,
      term: 0,
    })
    if (thaw && range.descriptor.epoch.version > version) return { ...refused(''), state: 'thawed' }
    if (latest.epoch.version !== version) return refused('its boundary has changed')
    if (thaw) {
      this.#propose(() => this.#ifVersionUnchanged(version, left, { type: 'thaw' }))
      return null
    }
    if (merge.frozen !== null) {
      if (merge.frozen.left !== left) return refused(`it is frozen for a merge with range "${merge.frozen.left}"`)
      const { index } = merge.frozen
      const term = this.#onAllDisks(index) ? group.log.term(index) : null
      return term === null ? null : { ...refused(''), state: 'frozen', descriptor: latest, index, term }
    }
    if (merge.taking !== null) return refused(`it is already merging with range "${merge.taking.right}"`)
    if (storesOf(latest).join('\0') !== [...stores].sort().join('\0'))
      return refused('its replicas are on different stores')
    if (this.#replica.unsettled() !== null || !this.#allReplicating()) return null
    this.#propose(() => {
      const objection = this.#replica.unsettled()
      if (objection !== null) throw refusal(left, latest.id, objection)
      return this.#ifVersionUnchanged(version, left, {
        type: 'freeze',
        left,
        confVersion: range.latest.epoch.confVersion,
      })
    })
    return null
  }

  handleResponse({ right, version, state, descriptor, index, term, reason }: MergeResponse): void {
    const { range, group } = this.#replica
    const { taking } = range.merge
    if (taking === null || this.#proposing || !group.established) return
    if (taking.right !== right || taking.version !== version) return
    if (taking.cancelled) {
      if (state === 'thawed') this.#decide('merge-end', '')
    } else if (state === 'refused') this.#decide('merge-cancel', reason)
    else if (state === 'frozen' && descriptor !== null) {
      const fits = areAdjacent(range.latest, descriptor) && sameStores(range.latest, descriptor)
      if (fits) this.#propose(() => ({ type: 'merge-commit', right: descriptor, index, term }))
      else this.#decide('merge-cancel', 'the ranges are not adjacent or not on the same stores')
    }
  }

  /**
   * Called when the state of a range merge changes. Completes the caller's request if the merge was committed or
   * cancelled.
   */
  decided(): void {
    const { taking } = this.#replica.range.merge
    if (taking !== null && !taking.cancelled) return
    const waiting = this.#waiting
    this.#waiting = null
    waiting?.(taking === null ? null : refusal(this.#replica.id, taking.right, this.#reason))
  }

  /** Fails the pending merge request because this replica no longer leads. The next leader finishes the merge. */
  leadershipLost(error: BrokerError): void {
    const waiting = this.#waiting
    this.#waiting = null
    this.#sinceMs = null
    waiting?.(error)
  }

  #decide(type: 'merge-cancel' | 'merge-end', reason: string): void {
    const { right, version } = this.#replica.range.merge.taking!
    this.#reason = reason
    this.#propose(() => ({ type, right, version }))
  }

  #propose(make: () => MergeProposal, answer: Callback = () => {}): void {
    this.#proposing = true
    this.#replica.proposeMerge(make, (error) => {
      this.#proposing = false
      answer(error)
    })
  }

  /**
   * Returns `step`, a proposed log entry of a range merge. Throws if the range's key boundaries have changed since
   * `version`, as happens when a split was proposed first.
   */
  #ifVersionUnchanged(version: number, left: string, step: MergeProposal): MergeProposal {
    const { id, epoch } = this.#replica.range.latest
    if (epoch.version !== version) throw refusal(left, id, 'its boundary has changed')
    return step
  }

  #beginObjection(left: RangeDescriptor, right: RangeDescriptor): string | null {
    const { frozen, taking } = this.#replica.range.merge
    if (frozen !== null) return `it is already being merged into range "${frozen.left}"`
    if (taking !== null) return `its merge with range "${taking.right}" is still in progress`
    if (left.service !== right.service || !areAdjacent(left, right)) return 'the ranges are not adjacent'
    if (!sameStores(left, right)) return 'their replicas are not on the same stores'
    return this.#replica.unsettled()
  }

  /**
   * True if every replica of the range, including this one, has the log up to `index` on disk. Each replica can then
   * apply those entries even if the range later loses its quorum.
   */
  #onAllDisks(index: number): boolean {
    return (
      this.#replica.persistedAppliedIndex >= index && this.#replica.group.peers().every(({ match }) => match >= index)
    )
  }

  #allReplicating(): boolean {
    return this.#replica.group.peers().every(({ active, state, lost }) => active && state === 'replicate' && !lost)
  }
}

function refusal(left: string, right: string, reason: string): BrokerError {
  return new BrokerError('CONFLICT', `Cannot merge range "${right}" into range "${left}": ${reason}`)
}
