import type { Clock } from '../../base/time/clock.ts'
import { HybridClock } from '../../base/time/hlc.ts'
import { civilMsAt, clusterMsAt, constantTimeline, type Timeline } from '../../base/time/timeline.ts'
import { steer } from './timeline-steering.ts'

/**
 * One node's reading of cluster time (the clock that all nodes share), in the form that nodes exchange to synchronize
 * it.
 */
export interface ClockSample {
  /**
   * How much this reading of the cluster-wide clock is trusted. When two nodes connect, both adopt the reading with the
   * higher rank, or the later time if the ranks are equal.
   * - 0: the node has no cluster-wide time yet and follows its wall clock.
   * - Even: the clock has run without interruption.
   * - Odd: the time was estimated after a reboot, so it ranks just below a clock that kept running.
   */
  rank: number
  timeMs: number
}

/**
 * The offset of the wall clock from cluster time during an earlier boot of this machine, which ended at `untilMs`. It is
 * what releases without a timeline save and read.
 */
export interface WallOffset {
  untilMs: number
  offsetMs: number
}

/** The saved state from which a {@link ClusterClock} resumes after a restart. */
export interface ClockState extends ClockSample {
  /** One entry for each earlier boot of the machine, oldest first. */
  offsets: readonly WallOffset[]
  timeline?: Timeline | undefined
  /** See {@link CivilState.outageMs}. */
  outageMs?: number | undefined
}

/** A node's view of civil time. `TimelineKeeper` maintains it. */
export interface CivilState {
  /** The timeline that the cluster has agreed on, or null if the node has neither saved nor received one. */
  agreed: Timeline | null
  /** The timeline in use: the agreed one, with a provisional step if an outage is not yet accounted for. */
  timeline: Timeline
  /**
   * After a reboot, the cluster time that separates the events before the outage from those after it. It is 0 once the
   * timeline accounts for the outage.
   */
  outageMs: number
  /** Pending while the timeline is provisional, and otherwise null. */
  settling: Promise<void> | null
}

/**
 * Wall clock readings are clamped to 1 January 2200. A hybrid logical timestamp is the time in ms times 1024, which
 * stops being an exact JavaScript number in 2248.
 */
export const WALL_MS_MAX = 7_258_118_400_000
/** Clock differences between two nodes below this many ms are attributed to network delay. */
export const TOLERANCE_MS = 1_000

/**
 * Cluster time: the time base of every expiry, will delay and message timestamp.
 *
 * It starts from the wall clock of the node that founds the cluster, and then advances with the monotonic clock. A jump
 * of a wall clock therefore affects no duration and no order.
 *
 * Nodes synchronize by exchanging {@link ClockSample}s and adopting the later time. This cannot make the clock run
 * fast, because network delay only makes a sample older.
 *
 * `now` is on the hot path of every PUBLISH: it reads one system clock and allocates nothing.
 */
export class ClusterClock implements Clock {
  /** The hybrid logical clock that issues this node's message timestamps. */
  readonly hlc = new HybridClock()
  readonly system: Clock
  readonly civil: CivilState
  readonly #listeners = new Set<() => void>()
  #offsets: readonly WallOffset[]
  #rank: number
  /**
   * The offset in ms from this process's monotonic clock to the cluster-wide clock. Unused while the node has no
   * cluster-wide time yet and follows its wall clock (rank 0).
   */
  #baseMs: number
  /**
   * The time in ms that the machine has spent suspended, as far as the cluster-wide clock has already been advanced to
   * make up for it.
   */
  #suspendedMs: number
  /**
   * Timestamp of the latest Raft log entry applied on this node. The cluster-wide clock never reads earlier than this.
   */
  #floorMs = 1
  readonly #timelineListeners = new Set<() => void>()

  constructor(system: Clock, state: ClockState | null = null) {
    this.system = system
    this.#rank = state?.rank ?? 0
    this.#offsets = state?.offsets ?? []
    this.civil = { agreed: null, timeline: constantTimeline(0), outageMs: state?.outageMs ?? 0, settling: null }
    this.#baseMs = (state?.timeMs ?? 0) - system.monotonic()
    this.#suspendedMs = this.suspendedMs()
    if (state?.timeline !== undefined) this.setTimeline(state.timeline)
  }

  readonly now = (): number => {
    if (this.#rank > 0) return Math.floor(this.#baseMs + this.system.monotonic())
    return Math.max(this.#floorMs, clusterMsAt(this.civil.timeline, Math.min(this.system.now(), WALL_MS_MAX)))
  }

  readonly monotonic = (): number => this.system.monotonic()
  readonly suspendedMs = (): number => this.system.suspendedMs?.() ?? 0
  readonly after = (delayMs: number, callback: () => void): (() => void) => this.system.after(delayMs, callback)

  readonly toWallMs = (timeMs: number): number => civilMsAt(this.civil.timeline, timeMs)

  get rank(): number {
    return this.#rank
  }

  sample(): ClockSample {
    return { rank: this.#rank, timeMs: this.now() }
  }

  state(): ClockState {
    this.countSuspend()
    const { agreed, outageMs } = this.civil
    return { rank: this.#rank, timeMs: this.now(), offsets: this.#offsets, timeline: agreed ?? undefined, outageMs }
  }

  /** Returns how far this machine's wall clock is ahead of cluster time. */
  wallOffsetMs(): number {
    // Read the wall clock first, so that a pause between the two readings cannot look like an outage.
    const wallMs = Math.min(Math.floor(this.system.now()), WALL_MS_MAX)
    this.countSuspend()
    return wallMs - this.now()
  }

  /** Sets the agreed timeline. While an outage is not accounted for, this machine's wall clock estimates its length. */
  setTimeline(agreed: Timeline): void {
    const { civil } = this
    const isNew = agreed !== civil.agreed
    civil.agreed = civil.timeline = agreed
    if (civil.outageMs > 0) {
      const fromMs = Math.min(civil.outageMs, this.now())
      const reading = { offsetMs: this.wallOffsetMs(), fromMs, isOutage: true, behindForMs: 0, foundedMs: 0 }
      civil.timeline = steer(agreed, { rank: -1, ...reading })
    }
    if (isNew) for (const listener of this.#timelineListeners) listener()
  }

  /** Calls `listener` when the timeline changes. Returns a function that unsubscribes. */
  watchTimeline(listener: () => void): () => void {
    this.#timelineListeners.add(listener)
    return () => void this.#timelineListeners.delete(listener)
  }

  /**
   * Calls `listener` when the cluster-wide time jumps, or when this clock's priority in synchronizing with other nodes
   * changes. Returns a function that unsubscribes.
   */
  watch(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  /** Advances the cluster-wide clock by the time that the machine has been suspended since the last call. */
  countSuspend(): void {
    const suspendedMs = this.suspendedMs()
    this.#baseMs += suspendedMs - this.#suspendedMs
    this.#suspendedMs = suspendedMs
  }

  /**
   * Compares another node's reading of the cluster-wide clock with the local one, and adopts it if it takes precedence.
   */
  observe({ rank, timeMs }: ClockSample): void {
    if (rank === 0 || rank < this.#rank) return
    this.countSuspend()
    const nowMs = this.now()
    // An estimate yields to the clock that kept running, however close it is. If the node kept an estimate that is
    // slightly ahead, the cluster would adopt it, and every pending delay would end early.
    const endsEstimate = this.#rank % 2 === 1 && rank === this.#rank + 1
    if (endsEstimate) this.civil.outageMs = 0
    const isReplaced = endsEstimate || (rank > this.#rank && timeMs < nowMs - TOLERANCE_MS)
    // A node that has not synchronized with the cluster yet adopts the other node's time, even if its own wall clock is
    // ahead. Otherwise every joining node could push the cluster-wide clock forward.
    if (isReplaced || this.#rank === 0) this.#set(rank, Math.max(timeMs, this.#floorMs))
    else if (rank > this.#rank || timeMs > nowMs) this.#set(rank, Math.max(timeMs, nowMs))
  }

  /**
   * Records the timestamp of a Raft log entry that was applied on this node, so that the cluster-wide clock never falls
   * behind it.
   */
  observeEntry(timeMs: number): void {
    if (timeMs <= this.#floorMs) return
    this.#floorMs = timeMs
    if (this.#rank === 0 || timeMs <= this.now()) return
    this.countSuspend()
    if (timeMs > this.now()) this.#set(this.#rank, timeMs)
  }

  /**
   * Gives this node's clock priority, so that reconnecting nodes adopt its time even if that time began as a guess.
   * Called when the voters of the cluster's metadata elect this node, because by then it has compared its clock with a
   * quorum.
   */
  establish(): void {
    this.countSuspend()
    if (this.#rank === 0) this.#set(2, this.now())
    else if (this.#rank % 2 === 1) this.#set(this.#rank + 3, this.now())
  }

  /**
   * Resets the cluster-wide clock. Called when this node has wiped its data to join another cluster, whose time it will
   * adopt.
   */
  reset(): void {
    this.#floorMs = 1
    this.#offsets = []
    Object.assign(this.civil, { agreed: null, timeline: constantTimeline(0), outageMs: 0 })
    this.#set(0, this.now())
  }

  #set(rank: number, timeMs: number): void {
    const jumpMs = timeMs - this.now()
    const isNew = rank !== this.#rank
    // Do not set the cluster-wide clock if it already shows `timeMs`. Setting it would drop the fraction of the current
    // millisecond.
    if (jumpMs !== 0 || this.#rank === 0) this.#baseMs = timeMs - this.system.monotonic()
    // Reset the hybrid logical clock if it may have issued timestamps later than the new time `timeMs`. That is
    // possible if the time moves backwards, or if this node had not yet synchronized with the cluster.
    if (this.#rank === 0 || jumpMs < 0) this.hlc.forgetAfter(timeMs + TOLERANCE_MS)
    this.#rank = rank
    if (isNew || Math.abs(jumpMs) > TOLERANCE_MS) for (const listener of this.#listeners) listener()
  }
}
