import type { SwimOptions } from '../../../../src/cluster/underlay/core/index.ts'
import { SimCluster, type SimClusterOptions, type SimHost } from './sim-cluster.ts'

/** Returns a cluster that has formed and become idle. */
export function quietCluster(options: SimClusterOptions): SimCluster {
  const cluster = new SimCluster({ ...options, start: true })
  if (cluster.until(() => cluster.whole, 60_000) === null) throw new Error('The cluster did not come together')
  cluster.run(3_000 + cluster.world.random.float() * 5_000)
  return cluster
}

/** Returns the time until all nodes see a killed node as dead, or null after two minutes. */
export function detectMs(
  seed: number,
  hosts: number,
  lossPercent: number,
  swim: Partial<SwimOptions> = {},
): number | null {
  const cluster = quietCluster({ seed, hosts, network: { lossPercent }, swim })
  const killed = cluster.hosts[cluster.world.random.below(hosts)]!
  killed.crash()
  const others = cluster.hosts.filter((host) => host !== killed)
  return cluster.until(() => others.every((host) => host.sees(killed) === 'dead'), 120_000, 20)
}

/** Counts the events of a type on these nodes since a given time. */
export function eventsSince(hosts: readonly SimHost[], type: string, sinceMs: number): number {
  let count = 0
  for (const host of hosts)
    for (const { atMs, event } of host.events) if (atMs >= sinceMs && event.type === type) count++
  return count
}

/** Returns the quantile `share` of the values. */
export function quantile(values: readonly number[], share: number): number {
  const sorted = [...values].sort((a, b) => a - b)
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))]!
}

export interface Scale {
  hosts: number
  /** Gossip and probe traffic per node. */
  idleBytesPerSecond: number
  idlePacketsPerSecond: number
  /** TCP traffic, averaged over the push/pull interval. */
  exchangeBytesPerSecond: number
  /** Time for a metadata change to reach all nodes. */
  changeMs: number[]
  /** Bytes that each node sends for one change. */
  changeBytes: number
  killedMs: number | null
}

/** Measures the traffic and dissemination time of a large cluster, with UUID-sized ids and no metadata. */
export function measureScale(seed: number, hosts: number): Scale {
  const cluster = quietCluster({ seed, hosts, idLength: 36 })
  cluster.run(10_000)
  const idleMs = 240_000
  const before = totals(cluster)
  cluster.run(idleMs)
  const idle = totals(cluster)
  const perSecond = (bytes: number) => Math.round((bytes / hosts / idleMs) * 1_000 * 10) / 10
  const changeMs: number[] = []
  for (let i = 0; i < 10; i++) {
    const host = cluster.hosts[cluster.world.random.below(hosts)]!
    host.step({ type: 'update', metadata: new Map([['change', `${i}`]]) })
    const { incarnation } = host.underlay.self
    const known = () =>
      cluster.hosts.every((other) => other === host || other.underlay.member(host.id)?.incarnation === incarnation)
    changeMs.push(cluster.until(known, 60_000, 10) ?? Number.POSITIVE_INFINITY)
    cluster.run(4_000)
  }
  const changed = totals(cluster)
  const killed = cluster.hosts[hosts - 1]!
  killed.crash()
  const others = cluster.hosts.filter((host) => host !== killed)
  const killedMs = cluster.until(() => others.every((host) => host.sees(killed) === 'dead'), 120_000, 50)
  const changeRunSeconds = 10 * 4 + changeMs.reduce((sum, ms) => sum + ms, 0) / 1_000
  const idleBytes = ((idle.datagramBytes - before.datagramBytes) / idleMs) * 1_000 * changeRunSeconds
  return {
    hosts,
    idleBytesPerSecond: perSecond(idle.datagramBytes - before.datagramBytes),
    idlePacketsPerSecond: perSecond(idle.datagrams - before.datagrams),
    exchangeBytesPerSecond: perSecond(idle.exchangeBytes - before.exchangeBytes),
    changeMs,
    changeBytes: Math.round((changed.datagramBytes - idle.datagramBytes - idleBytes) / hosts / 10),
    killedMs,
  }
}

function totals(cluster: SimCluster): { datagrams: number; datagramBytes: number; exchangeBytes: number } {
  const sum = { datagrams: 0, datagramBytes: 0, exchangeBytes: 0 }
  for (const { underlay } of cluster.hosts) {
    sum.datagrams += underlay.counters.datagramsSent
    sum.datagramBytes += underlay.counters.datagramBytesSent
    sum.exchangeBytes += underlay.counters.exchangeBytesSent
  }
  return sum
}
