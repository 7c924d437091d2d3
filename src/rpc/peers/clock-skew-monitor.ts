import type { Logger } from '../../base/logging.ts'
import type { ClusterClock } from '../../cluster/time/cluster-clock.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { PeerClocks, Peers, RoundTripListener } from '../contract.ts'
import { CLOCK_SKEW_MS_MAX, type ClockVerdict } from '../link/core/index.ts'
import { ClockSync } from './clock-sync.ts'

/**
 * Tracks how far each other node's clock differs from this node's, as measured over the RPC connections. Logs each
 * change once.
 */
export class ClockSkewMonitor implements PeerClocks {
  readonly apart = new Map<NodeId, number>()
  readonly #skews = new Map<NodeId, number>()
  readonly #watchers = new Set<() => void>()
  readonly #log: Logger
  #cluster: { clock: ClusterClock; sync: ClockSync } | null = null

  constructor(log: Logger) {
    this.#log = log
  }

  /** Starts synchronizing `clock` with the other nodes, so that all share one cluster-wide time. */
  synchronize(peers: Peers, clock: ClusterClock): void {
    this.#cluster = { clock, sync: new ClockSync(peers, clock, (host, aheadMs) => this.#noteSkew(host, aheadMs)) }
  }

  stop(): void {
    this.#cluster?.sync.stop()
  }

  /** Omits unreachable nodes. Their skew cannot be measured again, so it may be outdated. */
  get skewed(): ReadonlyMap<NodeId, number> {
    return new Map([...this.#skews].filter(([node]) => this.#cluster?.sync.reaches(node)))
  }

  wallOffsetOf(node: NodeId): number | null {
    return this.#cluster?.sync.wallOffsetOf(node) ?? null
  }

  propagate(): Promise<void> | null {
    return this.#cluster?.sync.propagate() ?? null
  }

  skipWhile(isSkipped: (node: NodeId) => boolean): void {
    if (this.#cluster !== null) this.#cluster.sync.isSkipped = isSkipped
  }

  watchRoundTrips(listener: RoundTripListener): () => void {
    const sync = this.#cluster?.sync
    if (sync === undefined) return () => {}
    sync.onRoundTrip = listener
    return () => {
      sync.onRoundTrip = () => {}
    }
  }

  watch(listener: () => void): () => void {
    this.#watchers.add(listener)
    return () => void this.#watchers.delete(listener)
  }

  /** Forgets the clock skew recorded for a node that was removed from the cluster. */
  forget(host: NodeId): void {
    this.#skews.delete(host)
    this.#cluster?.sync.forget(host)
    if (this.apart.delete(host)) this.#notify()
  }

  compared(host: NodeId, { agree, aheadMs, peer }: ClockVerdict): void {
    const wasRefused = this.apart.has(host)
    if (agree) {
      this.#adopt(host, peer)
      this.apart.delete(host)
    } else this.apart.set(host, Math.round(aheadMs))
    if (wasRefused !== agree) return
    if (agree) this.#log.info({ host }, `The clock of node "${host}" is in sync with this node's again`)
    else this.#log.warn({ host }, describeRefusedClock(host, aheadMs))
    this.#notify()
  }

  #adopt(host: NodeId, { time }: ClockVerdict['peer']): void {
    if (this.#cluster === null || time === undefined) return
    this.#cluster.sync.nodes.add(host)
    this.#cluster.clock.observe(time)
  }

  #noteSkew(host: NodeId, aheadMs: number): void {
    const wasSkewed = this.#skews.has(host)
    if (Math.abs(aheadMs) > CLOCK_SKEW_MS_MAX) {
      this.#skews.set(host, Math.round(aheadMs))
      if (!wasSkewed) this.#log.warn({ host, aheadMs: Math.round(aheadMs) }, describeClockSkew(host, aheadMs))
    } else if (this.#skews.delete(host)) {
      this.#log.info({ host }, `The clock of node "${host}" is in sync with this node's again`)
    }
  }

  #notify(): void {
    for (const watcher of this.#watchers) watcher()
  }
}

/**
 * Returns the text for the log and the health check when connections with another node are refused, because the two
 * clocks differ too much.
 */
export function describeRefusedClock(node: string, aheadMs: number): string {
  const difference = `${Math.round(Math.abs(aheadMs) / 1_000)} s ${aheadMs < 0 ? 'behind' : 'ahead of'}`
  return `The clock of node "${node}" is ${difference} this node's: links between them are refused until the wrong clock is corrected. Check NTP on both`
}

/** Returns the log and health check message for a connected node whose wall clock differs from this node's. */
export function describeClockSkew(node: string, aheadMs: number): string {
  const difference = `${Math.round(Math.abs(aheadMs) / 1_000)} s ${aheadMs < 0 ? 'behind' : 'ahead of'}`
  return `The wall clock of node "${node}" is ${difference} this node's: JWT checks, certificate checks and log times differ between them. Check NTP on both`
}
