import { BackgroundTask, type When } from '../../base/scheduling/background-task.ts'
import { type ClockSample, type ClusterClock, TOLERANCE_MS, WALL_MS_MAX } from '../../cluster/time/cluster-clock.ts'
import type { NodeId } from '../../domain/ids.ts'
import { CHANNEL } from '../channels.ts'
import type { Codec, Peers, RequestChannel, RoundTripListener } from '../contract.ts'
import { compareClocks } from '../link/core/index.ts'

/** A node's clock readings, sent in both the request and the response of a clock synchronization. */
export interface ClockReport extends ClockSample {
  /**
   * A reading of the sender's hybrid logical clock. It is later than every timestamp that the sender has issued before.
   */
  timestamp: number
  wallMs: number
  /** Present after a reboot, until the timeline accounts for it. See `CivilState.outageMs`. */
  outageMs?: number
}

const REPORT_BYTES = 32

/**
 * Encodes a node's clock readings as four big-endian f64 values, in this order:
 * - the clock's rank: of two nodes, the one with the lower rank adopts the other's time
 * - the cluster time, which all nodes share
 * - a hybrid logical timestamp
 * - the wall clock time
 *
 * After a reboot, a fifth value follows: the cluster time of the outage. Every release ignores trailing bytes.
 */
export const clockReportCodec: Codec<ClockReport> = {
  bytes: ({ outageMs }) => REPORT_BYTES + (outageMs === undefined ? 0 : 8),
  write(target, offset, { rank, timeMs, timestamp, wallMs, outageMs }) {
    for (const [index, value] of [rank, timeMs, timestamp, wallMs].entries()) {
      target.writeDoubleBE(value, offset + index * 8)
    }
    if (outageMs !== undefined) target.writeDoubleBE(outageMs, offset + REPORT_BYTES)
  },
  read(source) {
    const field = (index: number): number => {
      const value = source.readDoubleBE(index * 8)
      if (!Number.isSafeInteger(value))
        throw new RangeError(`Field ${index} of another node's clock synchronization message is not an integer`)
      return value
    }
    const report: ClockReport = { rank: field(0), timeMs: field(1), timestamp: field(2), wallMs: field(3) }
    if (source.length >= REPORT_BYTES + 8) report.outageMs = field(4)
    return report
  },
}

/**
 * The RPC channel for clock synchronization. It uses the same connection as Raft heartbeats, so that it never waits
 * behind message deliveries.
 */
const CLOCK: RequestChannel<ClockReport, ClockReport> = {
  type: 'request',
  number: CHANNEL.clock,
  name: 'clock',
  kind: 'raft',
  dropOnDisconnect: true,
  request: clockReportCodec,
  answer: clockReportCodec,
}

/**
 * Interval between clock synchronizations with each node. Monotonic clocks drift apart by about 0.1 ms in that time.
 */
const SYNC_MS = 1_000
/**
 * How long a node waits, in ms, for its peers to confirm that they have seen its latest timestamp. After that, their
 * own clocks have passed the timestamp anyway.
 */
const ROUND_MS_MAX = 100
/** Measured rounds are at least this far apart, so that a burst of fast rounds cannot outnumber the slow ones. */
const MEASURE_MS_MIN = 200
/** How long a reading of another node's wall clock is used. */
const READING_MS_MAX = 5_000

/**
 * Corrects drift between the nodes' copies of the shared cluster clock, which are first aligned when two nodes connect.
 * Also lets a caller wait until the other nodes have seen this node's timestamps.
 */
export class ClockSync {
  /** The nodes with which a handshake has succeeded. */
  readonly nodes = new Set<NodeId>()
  /** Whether no round waits for a node. Such a node takes part only in the measured rounds. */
  isSkipped: (node: NodeId) => boolean = () => false
  onRoundTrip: RoundTripListener = () => {}
  readonly #readings = new Map<NodeId, { offsetMs: number; rank: number; atMs: number }>()
  readonly #peers: Peers
  readonly #clock: ClusterClock
  readonly #wallCompared: (host: NodeId, aheadMs: number) => void
  readonly #unwatch: () => void
  readonly #ticks: BackgroundTask
  #isRunning = false
  #measuredMs = Number.NEGATIVE_INFINITY
  /**
   * The next broadcast of this node's timestamp to its peers, shared by all callers that wait for it. It starts when
   * the current one ends.
   */
  #next: { done: Promise<void>; resolve: () => void } | null = null

  constructor(peers: Peers, clock: ClusterClock, wallCompared: (host: NodeId, aheadMs: number) => void) {
    this.#peers = peers
    this.#clock = clock
    this.#wallCompared = wallCompared
    peers.handleRequests(CLOCK, (report, call) => {
      this.#observe(report)
      call.answer(this.#report())
    })
    this.#unwatch = clock.watch(() => void this.propagate())
    this.#ticks = new BackgroundTask(clock, () => this.#tick())
    this.#ticks.run()
  }

  /**
   * Sends this node's latest cluster clock timestamp to all other nodes. Only one broadcast is in flight at a time, and
   * calls made meanwhile share the next one.
   */
  propagate(): Promise<void> | null {
    if (this.nodes.size === 0) return null
    if (this.#next === null) {
      let resolve = () => {}
      const done = new Promise<void>((fulfil) => {
        resolve = fulfil
      })
      this.#next = { done, resolve }
      if (!this.#isRunning) this.#peers.pacer.broadcast(() => this.#runRound())
    }
    return this.#next.done
  }

  /** Returns how far a node's wall clock is ahead of cluster time, or null if there is no recent reading. */
  wallOffsetOf(node: NodeId): number | null {
    const reading = this.#readings.get(node)
    const isRecent = reading?.rank === this.#clock.rank && this.#clock.monotonic() - reading.atMs < READING_MS_MAX
    return isRecent ? reading.offsetMs : null
  }

  /** Whether clock requests can be sent to a node. An idle link connects on the first request. */
  reaches(node: NodeId): boolean {
    return ['open', 'idle'].includes(this.#peers.linkState(node, CLOCK.kind))
  }

  forget(node: NodeId): void {
    this.nodes.delete(node)
    this.#readings.delete(node)
  }

  stop(): void {
    this.#unwatch()
    this.#ticks.stop()
  }

  #tick(): When {
    this.#clock.countSuspend()
    void this.propagate()
    return { periodMs: SYNC_MS }
  }

  #runRound(): void {
    if (this.#next === null || this.#isRunning) return
    const { resolve } = this.#next
    this.#next = null
    const nodes = [...this.nodes].filter((node) => this.reaches(node))
    if (nodes.length === 0) return resolve()
    this.#isRunning = true
    const awaited = nodes.filter((node) => !this.isSkipped(node))
    let pending = awaited.length
    let isFinished = false
    // Ends this round of clock synchronization, after the last peer's response or on the timeout. Both can fire if the
    // process was paused, so only the first call counts.
    const finish = () => {
      if (isFinished) return
      isFinished = true
      cancel()
      resolve()
      this.#isRunning = false
      if (this.#next !== null) this.#peers.pacer.broadcast(() => this.#runRound())
    }
    const cancel = this.#clock.after(ROUND_MS_MAX, finish)
    const report = this.#report()
    const sentMs = this.#clock.monotonic()
    const isMeasured = sentMs - this.#measuredMs >= MEASURE_MS_MIN
    if (isMeasured) this.#measuredMs = sentMs
    const sentBusyMs = isMeasured ? this.#busyMs() : 0
    for (const node of isMeasured ? nodes : awaited) {
      this.#peers.request(node, CLOCK, report, { deadlineMs: SYNC_MS }, (error, response) => {
        const roundTripMs = this.#clock.monotonic() - sentMs
        // Ignore a failed clock request: the peer is stopping or its link broke, and the next handshake synchronizes
        // the clocks again.
        if (response !== null) {
          this.#observe(response)
          this.#noteReading(node, response)
          this.#wallCompared(node, compareClocks(response.wallMs, this.#clock.system.now(), roundTripMs).aheadMs)
        }
        if (isMeasured && (error === null || error.code === 'TIMEOUT')) {
          this.onRoundTrip(node, roundTripMs, roundTripMs - (this.#busyMs() - sentBusyMs))
        }
        if (awaited.includes(node) && --pending === 0) finish()
      })
    }
    if (pending === 0) finish()
  }

  #busyMs(): number {
    return this.#peers.busyMs?.() ?? 0
  }

  #report(): ClockReport {
    const { rank, timeMs } = this.#clock.sample()
    const report: ClockReport = {
      rank,
      timeMs,
      timestamp: this.#clock.hlc.next(timeMs),
      wallMs: this.#clock.system.now(),
    }
    if (this.#clock.civil.outageMs > 0) report.outageMs = this.#clock.civil.outageMs
    return report
  }

  /** Both times of a report are read together, so their difference contains no network delay. */
  #noteReading(node: NodeId, { rank, timeMs, wallMs }: ClockReport): void {
    if (Math.abs(timeMs - this.#clock.now()) > TOLERANCE_MS) return
    this.#readings.set(node, { offsetMs: Math.min(wallMs, WALL_MS_MAX) - timeMs, rank, atMs: this.#clock.monotonic() })
  }

  #observe(report: ClockReport): void {
    this.#clock.observe(report)
    // The outage began when the last machine stopped.
    const { civil } = this.#clock
    if (civil.outageMs > 0) civil.outageMs = Math.max(civil.outageMs, report.outageMs ?? 0)
    // Advance the hybrid logical clock to the peer's timestamp only if both nodes already follow the same time source,
    // as shown by an equal `rank`.
    if (report.rank === this.#clock.rank) this.#clock.hlc.observe(report.timestamp)
  }
}
