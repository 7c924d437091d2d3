import type { ClockSample, ClusterClock } from '../../base/cluster-clock.ts'
import type { HostId } from '../../base/ids.ts'
import { CHANNEL } from '../channels.ts'
import type { Codec, Peers, RequestChannel } from '../contract.ts'
import { compareClocks } from '../link/core/index.ts'

/** A node's clocks, in a request and in its response. */
export interface ClockReport extends ClockSample {
  /** A hybrid timestamp that is later than all that the sender has issued. */
  timestamp: number
  wallMs: number
}

const REPORT_BYTES = 32

/** `rank | timeMs | timestamp | wallMs`, each f64 big endian. Further bytes are ignored. */
export const clockReportCodec: Codec<ClockReport> = {
  bytes: () => REPORT_BYTES,
  write(target, offset, { rank, timeMs, timestamp, wallMs }) {
    for (const [index, value] of [rank, timeMs, timestamp, wallMs].entries()) {
      target.writeDoubleBE(value, offset + index * 8)
    }
  },
  read(source) {
    const field = (index: number): number => {
      const value = source.readDoubleBE(index * 8)
      if (!Number.isSafeInteger(value)) throw new RangeError(`Field ${index} of a clock report is not an integer`)
      return value
    }
    return { rank: field(0), timeMs: field(1), timestamp: field(2), wallMs: field(3) }
  },
}

/** Shares the link of the heartbeats, so that it never waits behind deliveries. */
const CLOCK: RequestChannel<ClockReport, ClockReport> = {
  type: 'request',
  number: CHANNEL.clock,
  name: 'clock',
  kind: 'raft',
  lapses: true,
  request: clockReportCodec,
  answer: clockReportCodec,
}

/** Interval between two exchanges with each node. Monotonic clocks drift apart by about 0.1 ms in that time. */
const SYNC_MS = 1_000
/** A round ends after this even if a node has not responded. By then that node's own clock has passed the timestamp. */
const ROUND_MS_MAX = 100

/**
 * Keeps cluster time equal on all nodes. The link handshake aligns two nodes before they exchange anything else. This
 * class corrects drift, and lets a caller wait until the other nodes have seen this node's timestamps.
 */
export class ClockSync {
  /** Nodes whose link handshake carried cluster time. Earlier releases do not know the channel. */
  readonly nodes = new Set<HostId>()
  readonly #peers: Peers
  readonly #clock: ClusterClock
  readonly #wallCompared: (host: HostId, aheadMs: number) => void
  readonly #unwatch: () => void
  #cancelTimer: () => void = () => {}
  #isRunning = false
  /** Callers that wait for the round after the current one. */
  #next: { done: Promise<void>; resolve: () => void } | null = null

  constructor(peers: Peers, clock: ClusterClock, wallCompared: (host: HostId, aheadMs: number) => void) {
    this.#peers = peers
    this.#clock = clock
    this.#wallCompared = wallCompared
    peers.handleRequests(CLOCK, (report, call) => {
      this.#observe(report)
      call.answer(this.#report())
    })
    this.#unwatch = clock.watch(() => void this.propagate())
    this.#tick()
  }

  /** See `PeerClocks.propagate`. One round is in flight at a time, and all who call meanwhile share the next. */
  propagate(): Promise<void> | null {
    if (this.nodes.size === 0) return null
    if (this.#next === null) {
      let resolve = () => {}
      const done = new Promise<void>((fulfil) => {
        resolve = fulfil
      })
      this.#next = { done, resolve }
      if (!this.#isRunning) this.#peers.beforeFrames(() => this.#runRound())
    }
    return this.#next.done
  }

  stop(): void {
    this.#unwatch()
    this.#cancelTimer()
  }

  #tick(): void {
    this.#clock.countSuspend()
    void this.propagate()
    this.#cancelTimer = this.#clock.after(SYNC_MS, () => this.#tick())
  }

  #runRound(): void {
    if (this.#next === null || this.#isRunning) return
    const { resolve } = this.#next
    this.#next = null
    const nodes = [...this.nodes].filter((node) => ['open', 'idle'].includes(this.#peers.linkState(node, CLOCK.kind)))
    if (nodes.length === 0) return resolve()
    this.#isRunning = true
    let pending = nodes.length
    let isFinished = false
    // Called by the last response and by the timeout. After a pause of the process both can be due.
    const finish = () => {
      if (isFinished) return
      isFinished = true
      cancel()
      resolve()
      this.#isRunning = false
      this.#runRound()
    }
    const cancel = this.#clock.after(ROUND_MS_MAX, finish)
    const report = this.#report()
    const sentMs = this.#clock.monotonic()
    for (const node of nodes) {
      this.#peers.request(node, CLOCK, report, { deadlineMs: SYNC_MS }, (_error, response) => {
        // An error means that the node is stopping or that its link broke. Its next handshake aligns it again.
        if (response !== null) {
          this.#observe(response)
          const roundTripMs = this.#clock.monotonic() - sentMs
          this.#wallCompared(node, compareClocks(response.wallMs, this.#clock.system.now(), roundTripMs).aheadMs)
        }
        if (--pending === 0) finish()
      })
    }
  }

  #report(): ClockReport {
    const { rank, timeMs } = this.#clock.sample()
    return { rank, timeMs, timestamp: this.#clock.hlc.next(timeMs), wallMs: this.#clock.system.now() }
  }

  #observe(report: ClockReport): void {
    this.#clock.observe(report)
    // A timestamp of a lower rank comes from a time that is about to be replaced.
    if (report.rank === this.#clock.rank) this.#clock.hlc.observe(report.timestamp)
  }
}
