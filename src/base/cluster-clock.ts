import type { Clock } from './clock.ts'
import { HybridClock } from './hlc.ts'

/** One node's reading of cluster time, as nodes exchange it. */
export interface ClockSample {
  /**
   * Decides whose time counts when two nodes meet: the higher rank wins, and at equal rank the later time.
   * 0: the node has no cluster time yet and follows its wall clock. Even: the time has run without interruption.
   * Odd: the machine was rebooted, so the time is an estimate; it ranks just below the time that it estimates.
   */
  rank: number
  timeMs: number
}

/** Cluster times up to `untilMs` are displayed as `offsetMs` later. */
export interface WallOffset {
  untilMs: number
  offsetMs: number
}

/** What a {@link ClusterClock} starts from after a restart. */
export interface ClockState extends ClockSample {
  /** One for each earlier boot of the machine, oldest first. */
  offsets: readonly WallOffset[]
}

/** 1 January 2200. Hybrid timestamps are exact until 2248, so a wall clock beyond this is read as this. */
const WALL_MS_MAX = 7_258_118_400_000
/** Smaller differences between two clocks are taken for network delay. */
export const TOLERANCE_MS = 1_000

/**
 * Cluster time: the time base of every expiry, will delay and message timestamp.
 *
 * It starts from the wall clock of the node that founds the cluster. From then on it advances with the monotonic clock, so
 * a step of any wall clock changes no duration and no order. Nodes agree on it by exchanging {@link ClockSample}s. A sample
 * is never ahead of its sender when it arrives, so adopting the later of two times does not make the time run fast.
 *
 * `now` is on the hot path of every PUBLISH: it reads one system clock and allocates nothing.
 */
export class ClusterClock implements Clock {
  /** Issues this node's message timestamps. */
  readonly hlc = new HybridClock()
  readonly system: Clock
  readonly #listeners = new Set<() => void>()
  #offsets: readonly WallOffset[]
  #rank: number
  /** Cluster time minus monotonic time. Unused at rank 0. */
  #baseMs: number
  /** Suspended time that `#baseMs` already includes. */
  #suspendedMs: number
  /** Time of the latest log entry applied on this node. Cluster time is never earlier. */
  #floorMs = 1
  #wallOffsetMs = 0

  constructor(system: Clock, state: ClockState | null = null) {
    this.system = system
    this.#rank = state?.rank ?? 0
    this.#offsets = state?.offsets ?? []
    this.#baseMs = (state?.timeMs ?? 0) - system.monotonic()
    this.#suspendedMs = this.suspendedMs()
  }

  readonly now = (): number => {
    if (this.#rank > 0) return Math.floor(this.#baseMs + this.system.monotonic())
    return Math.max(this.#floorMs, Math.min(this.system.now(), WALL_MS_MAX))
  }

  readonly monotonic = (): number => this.system.monotonic()
  readonly suspendedMs = (): number => this.system.suspendedMs?.() ?? 0
  readonly after = (delayMs: number, callback: () => void): (() => void) => this.system.after(delayMs, callback)

  /** Converts a cluster time to this node's wall clock, for display. */
  readonly toWallMs = (timeMs: number): number => {
    for (const { untilMs, offsetMs } of this.#offsets) if (timeMs <= untilMs) return timeMs + offsetMs
    // The offset is kept until it changes noticeably, so that one event is always displayed with the same time.
    const offsetMs = this.system.now() - this.now()
    if (Math.abs(offsetMs) <= TOLERANCE_MS) this.#wallOffsetMs = 0
    else if (Math.abs(offsetMs - this.#wallOffsetMs) > TOLERANCE_MS) this.#wallOffsetMs = offsetMs
    return timeMs + this.#wallOffsetMs
  }

  get rank(): number {
    return this.#rank
  }

  sample(): ClockSample {
    return { rank: this.#rank, timeMs: this.now() }
  }

  state(): ClockState {
    this.countSuspend()
    return { rank: this.#rank, timeMs: this.now(), offsets: this.#offsets }
  }

  /** Calls `listener` when the rank changes or the time jumps. Returns a function that removes it. */
  watch(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  /** Adds the time that the machine has been suspended since the last call. */
  countSuspend(): void {
    const suspendedMs = this.suspendedMs()
    this.#baseMs += suspendedMs - this.#suspendedMs
    this.#suspendedMs = suspendedMs
  }

  /** Takes in another node's sample. */
  observe({ rank, timeMs }: ClockSample): void {
    if (rank === 0 || rank < this.#rank) return
    this.countSuspend()
    const nowMs = this.now()
    const isReplaced = rank > this.#rank && timeMs < nowMs - TOLERANCE_MS
    // A wall clock that is slightly ahead must not push the cluster forward each time that a node joins.
    if (isReplaced || this.#rank === 0) this.#set(rank, Math.max(timeMs, this.#floorMs))
    else if (rank > this.#rank || timeMs > nowMs) this.#set(rank, Math.max(timeMs, nowMs))
  }

  /**
   * Takes in the wall clock of a node that has no cluster time because it runs an earlier release. That node times
   * everything by its wall clock, so cluster time must not be behind it.
   */
  observeWall(wallMs: number): void {
    this.countSuspend()
    const timeMs = Math.min(wallMs, WALL_MS_MAX)
    if (this.#rank === 0) this.#set(1, Math.max(timeMs, this.#floorMs))
    else if (timeMs > this.now()) this.#set(this.#rank, timeMs)
  }

  /** A replica on this node has applied a log entry of that time. */
  observeEntry(timeMs: number): void {
    if (timeMs <= this.#floorMs) return
    this.#floorMs = timeMs
    if (this.#rank === 0 || timeMs <= this.now()) return
    this.countSuspend()
    if (timeMs > this.now()) this.#set(this.#rank, timeMs)
  }

  /**
   * This node leads the cluster's metadata range, so it has exchanged samples with a quorum. If none of them had an
   * uninterrupted time, this node's time becomes the cluster's, and outranks that of every node that returns later.
   */
  establish(): void {
    this.countSuspend()
    if (this.#rank === 0) this.#set(2, this.now())
    else if (this.#rank % 2 === 1) this.#set(this.#rank + 3, this.now())
  }

  /** This node has dropped its ranges to join another cluster, whose time it will adopt. */
  reset(): void {
    this.#floorMs = 1
    this.#offsets = []
    this.#set(0, this.now())
  }

  #set(rank: number, timeMs: number): void {
    const jumpMs = timeMs - this.now()
    const isNew = rank !== this.#rank
    // Setting the time that the clock already shows would drop the fraction of the current millisecond.
    if (jumpMs !== 0 || this.#rank === 0) this.#baseMs = timeMs - this.system.monotonic()
    // At rank 0 the wall clock may have been ahead for a while, whatever it shows now.
    if (this.#rank === 0 || jumpMs < 0) this.hlc.forgetAfter(timeMs + TOLERANCE_MS)
    this.#rank = rank
    if (isNew || Math.abs(jumpMs) > TOLERANCE_MS) for (const listener of this.#listeners) listener()
  }
}
