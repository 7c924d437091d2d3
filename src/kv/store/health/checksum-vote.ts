import type { ErasedRange } from '../erased-types.ts'
import type { RaftGroup } from '../replica/raft-group.ts'
import type { ScrubContext } from '../scrub/scrub-context.ts'
import { type Electorate, electorateOf, Majority } from './majority.ts'

/** A replica can still compare its checksum after this many further entries. */
const RECENT_MAX = 16

/**
 * Compares a replica's checksum with those of the range's voters. The leader chooses the log index, and each voter sends
 * its checksum to all replicas once it has applied that index.
 *
 * A replica that differs from a majority halts, even the leader. While voters differ and none has a majority, the range
 * is *disputed*: it serves no requests and replaces no replica, but applies its log, so that a returning voter can decide.
 */
export class ChecksumVote {
  readonly #range: ErasedRange
  readonly #group: RaftGroup
  readonly #context: ScrubContext
  /** The checksums after the latest entries, by index modulo the length. */
  readonly #recent = new Uint32Array(RECENT_MAX)
  readonly #firstIndex: number
  #index = 0
  /** The checksums at that index, by store. */
  readonly #votes = new Map<string, number>()
  #hasSent = false
  #disputedRounds = 0

  constructor(range: ErasedRange, group: RaftGroup, context: ScrubContext) {
    this.#range = range
    this.#group = group
    this.#context = context
    this.#firstIndex = range.applied.index
    this.applied()
  }

  /** The reason for a dispute that has outlasted a round. Most are decided within a round trip, and need no operator. */
  get lastingDispute(): string | null {
    return this.#disputedRounds > 0 ? this.#range.writeDispute : null
  }

  /** Called at every periodic check. An idle range is compared again only while it is disputed. */
  round(leads: boolean): void {
    const { applied, writeDispute: dispute } = this.#range
    this.#hasSent = false
    if (dispute !== null) this.#disputedRounds++
    if (leads && applied.index > this.#index) this.#begin(applied.index)
    else if (dispute === null) return
    this.#count(leads)
  }

  receive(from: string, index: number, hash: number): void {
    if (index < this.#index) return
    if (index > this.#index) this.#begin(index)
    this.#votes.set(from, hash)
    this.#count(false)
  }

  /** Drops the vote of a replica that knows that it is damaged, which ends a dispute with it. */
  withdraw(from: string, replica: number): void {
    const isMember = this.#range.latest.replicas.some((each) => each.store === from && each.replica === replica)
    if (!isMember || this.#range.writeDispute === null || !this.#votes.delete(from)) return
    this.#range.writeDispute = null
    this.#disputedRounds = 0
    this.#count(false)
  }

  /** Called after each applied entry. */
  applied(): void {
    const { index, hash } = this.#range.applied
    this.#recent[index % RECENT_MAX] = hash
    if (index === this.#index) this.#count(false)
  }

  #begin(index: number): void {
    this.#index = index
    this.#votes.clear()
    this.#hasSent = false
  }

  #count(isLeadersRound: boolean): void {
    const { applied, latest, halted } = this.#range
    const { storeId, outbox } = this.#context
    const index = this.#index
    if (index <= applied.index && index >= Math.max(this.#firstIndex, applied.index - RECENT_MAX + 1)) {
      this.#votes.set(storeId, this.#recent[index % RECENT_MAX]!)
    }
    const hash = this.#votes.get(storeId)
    if (hash === undefined || halted !== null) return
    const electorate = electorateOf(latest, this.#context.isCache)
    const counts = electorate.voters.includes(storeId) || electorate.witnesses.includes(storeId)
    if (!this.#hasSent && (isLeadersRound || counts)) {
      this.#hasSent = true
      for (const { store } of latest.replicas) {
        if (store !== storeId) outbox.send(store, { type: 'checksum', range: latest.id, index, hash })
      }
    }
    this.#decide(hash, electorate)
  }

  #decide(own: number, electorate: Electorate): void {
    const votes = this.#votes
    const { winner: majority, differ } = Majority.decide({ votes, leader: this.#group.leaderStore, ...electorate })
    if (majority === undefined) {
      if (!differ && electorate.voters.every((store) => (votes.get(store) ?? own) === own)) return
      this.#range.writeDispute = `its replicas differ after entry ${this.#index}, and no checksum has a majority; start the missing voters, or recover the range`
      return
    }
    this.#range.writeDispute = null
    this.#disputedRounds = 0
    if (majority === own) return
    this.#range.haltDamaged(`its checksum differs from the majority's after entry ${this.#index}`)
    this.#context.outvoted(this.#range.latest.id)
  }
}
