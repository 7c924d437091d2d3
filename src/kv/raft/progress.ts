import { Fifo } from '../../base/collections/fifo.ts'
import type { Entry, ProgressState } from './contract.ts'
import { entryBytes } from './log.ts'

/** Appends that ask for no acknowledgement may fill at most this share of the in-flight bytes. */
const UNASKED_SHARE = 0.25

/**
 * The unacknowledged appends sent to one replica, bounded by count and bytes. An append that asks for no acknowledgement
 * is counted as a part of the next one that does.
 */
export class Inflights {
  readonly #countMax: number
  readonly #bytesMax: number
  #sent = new Fifo<{ lastIndex: number; bytes: number }>()
  #bytes = 0
  /** The number and size of the appends since the last one that asked for an acknowledgement. */
  #unasked = 0
  #unaskedBytes = 0

  constructor(countMax: number, bytesMax: number) {
    this.#countMax = countMax
    this.#bytesMax = bytesMax
  }

  isFull(): boolean {
    return this.#sent.length >= this.#countMax || this.#bytes >= this.#bytesMax
  }

  /** Whether an append of `entries` must ask for an acknowledgement, if one append in `appendsPerAck` does. */
  needsAck(entries: readonly Entry[], appendsPerAck: number): boolean {
    return this.#unasked + 1 >= appendsPerAck || this.#unaskedBytes + bytesOf(entries) >= this.#bytesMax * UNASKED_SHARE
  }

  /** Records an append that ends at `lastIndex`. `asks` is true if it asks for an acknowledgement. */
  add(lastIndex: number, entries: readonly Entry[], asks: boolean): void {
    if (entries.length > 0) {
      const bytes = bytesOf(entries)
      this.#bytes += bytes
      this.#unaskedBytes += bytes
      this.#unasked++
    }
    if (!asks || this.#unasked === 0) return
    this.#sent.push({ lastIndex, bytes: this.#unaskedBytes })
    this.#unasked = 0
    this.#unaskedBytes = 0
  }

  /**
   * Stops counting as in flight the appends that the follower has acknowledged: those that end at or before the log
   * index `index`.
   */
  free(index: number): void {
    for (let first = this.#sent.peek(); first !== undefined && first.lastIndex <= index; first = this.#sent.peek()) {
      this.#sent.shift()
      this.#bytes -= first.bytes
    }
  }

  clear(): void {
    this.#sent = new Fifo()
    this.#bytes = 0
    this.#unasked = 0
    this.#unaskedBytes = 0
  }
}

function bytesOf(entries: readonly Entry[]): number {
  return entries.reduce((bytes, entry) => bytes + entryBytes(entry), 0)
}

/**
 * The leader's record of one follower's replication progress.
 *
 *     probe      the match point is unknown: send one append, then wait for an append or heartbeat response
 *     replicate  the logs match: pipeline appends, with `next` running ahead of `match`
 *     snapshot   the needed entries are compacted: send nothing until the snapshot succeeds or fails
 */
export class Progress {
  state: ProgressState = 'probe'
  /** The follower has persisted the leader's log up to this index. */
  match = 0
  next: number
  /** The leader's tick count at the time of the follower's last response. */
  lastResponseTick: number
  /** The leader's tick count when this follower was last slow to persist log entries. */
  lateTick = Number.NEGATIVE_INFINITY
  /** The last ReadIndex round that the follower acknowledged. */
  round = 0
  /** The index of the snapshot in flight. */
  snapshotIndex = 0
  /**
   * Whether the follower is catching up: it is receiving a snapshot, or the log entries appended after that snapshot.
   */
  catchingUp = false
  /**
   * The highest commit index that the follower can know from the messages sent to it. It never exceeds the index of the
   * last entry sent to the follower.
   */
  sentCommit = 0
  /**
   * Two flags for sending appends to this follower. `waiting` is true while the leader awaits the response to a probe.
   * `due` is true if the leader must send an append even without new entries, to find out whether earlier ones were
   * lost.
   */
  waiting = false
  due = false
  /** True if the follower has lost log entries: it now rejects entries that it had acknowledged earlier. */
  lost = false
  readonly inflights: Inflights

  constructor(next: number, nowTick: number, inflights: Inflights) {
    this.next = next
    this.lastResponseTick = nowTick
    this.inflights = inflights
  }

  /** Whether flow control lets the leader send this follower another append. */
  canSend(): boolean {
    if (this.state === 'replicate') return !this.inflights.isFull()
    return this.state === 'probe' && !this.waiting
  }

  /** Records an append. `asks` is true if it asks for an acknowledgement. */
  sent(entries: readonly Entry[], commit: number, asks: boolean): void {
    const last = entries.at(-1)
    this.due = false
    this.sentCommit = Math.min(commit, last?.index ?? this.next - 1)
    if (this.state === 'probe') {
      this.waiting = true
      return
    }
    if (last !== undefined) this.next = last.index + 1
    this.inflights.add(this.next - 1, entries, asks)
  }

  /** Handles a follower's acknowledgement of the log up to `index`. Returns true if its match index advanced. */
  accepted(index: number, firstIndex: number): boolean {
    const advanced = index > this.match
    if (advanced) this.match = index
    this.next = Math.max(this.next, index + 1)
    this.waiting = false
    if (index >= this.match) this.lost = false
    if (this.state === 'replicate') this.inflights.free(index)
    else if (this.state === 'probe' || this.match >= firstIndex - 1) this.#replicate()
    return advanced
  }

  /**
   * Handles a follower's rejection of an append. A stale rejection is ignored: one whose `index` was acknowledged
   * since, or is not the index being probed. The leader probes again immediately only if the rejection lowers `next`.
   * @param index the log index that precedes the rejected entries
   * @param hint the highest index at which the two logs may match
   */
  refused(index: number, hint: number): void {
    if (this.state === 'replicate') {
      if (index > this.match) this.probe()
    } else if (this.state === 'probe' && this.next - 1 === index) {
      const next = Math.max(Math.min(index, hint + 1), this.match + 1)
      this.lost = next === this.next
      this.waiting = this.lost
      this.next = next
    }
  }

  /**
   * Forgets which log entries a follower had, because it erased its data for a snapshot that it then failed to install.
   * The leader treats it like a new replica. No committed entry is lost, because a quorum of other replicas has them
   * all.
   */
  resetAfterClear(): void {
    this.match = 0
    this.lost = false
    if (this.state !== 'snapshot') this.probe()
  }

  /**
   * Switches the follower to the probe state, in which the leader sends one append at a time, starting after the last
   * index known to match.
   */
  probe(): void {
    this.next = Math.max(this.match, this.state === 'snapshot' ? this.snapshotIndex : 0) + 1
    this.state = 'probe'
    this.snapshotIndex = 0
    this.waiting = false
    this.inflights.clear()
  }

  startSnapshot(index: number): void {
    this.state = 'snapshot'
    this.snapshotIndex = index
    this.catchingUp = true
    this.inflights.clear()
  }

  #replicate(): void {
    this.state = 'replicate'
    this.next = this.match + 1
    this.snapshotIndex = 0
  }
}
