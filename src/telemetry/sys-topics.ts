import { type NodeStats, sumOf } from './node-stats.ts'

/** The moving-average windows of the `$SYS` load topics, in minutes, the same as Mosquitto's. */
const SPANS = [1, 5, 15] as const

/** The counters that are published under `$SYS/broker/load/...` as per-minute rates. */
const LOADS: readonly (readonly [string, keyof NodeStats])[] = [
  ['connections', 'connects'],
  ['sockets', 'sockets'],
  ['bytes/received', 'bytesReceived'],
  ['bytes/sent', 'bytesSent'],
  ['messages/received', 'messagesReceived'],
  ['messages/sent', 'messagesSent'],
  ['publish/received', 'messagesReceived'],
  ['publish/sent', 'messagesSent'],
  ['publish/dropped', 'dropped'],
]

/** Returns the `$SYS` topics for message and byte counts, with their values, under Mosquitto's names. */
export function trafficTopics(nodeStats: NodeStats): Record<string, string> {
  const { uptimeSeconds, ...counts } = nodeStats
  const values = {
    'clients/connected': counts.connections,
    'connections/socket/count': counts.sockets,
    'heap/current': counts.heapBytes,
    'bytes/received': counts.bytesReceived,
    'bytes/sent': counts.bytesSent,
    'messages/received': counts.messagesReceived,
    'messages/sent': counts.messagesSent,
    'messages/inflight': counts.inFlight,
    'publish/messages/received': counts.messagesReceived,
    'publish/messages/sent': counts.messagesSent,
    'publish/messages/dropped': counts.dropped,
    'publish/bytes/received': counts.messageBytesReceived,
    'publish/bytes/sent': counts.messageBytesSent,
    'subscriptions/transient/count': counts.transientSubscriptions,
  }
  return { uptime: `${uptimeSeconds} seconds`, ...textsOf(values) }
}

/**
 * Computes the cluster-wide values under `$SYS/broker/`, with Mosquitto's topic names.
 *
 * Counters are sums over the live nodes, each since its own start. Loads are moving averages, which restart when
 * another node takes over publishing.
 *
 * Source: mosquitto(8), "Broker Status".
 */
export class SysTopics {
  readonly #loads = new Map<string, number>()
  /** The previous sample of each node's statistics, by node id, from which rates are computed. */
  #before: ReadonlyMap<string, NodeStats> = new Map()
  #beforeMs: number | null = null
  #connectionsMax = 0
  #heapBytesMax = 0

  /**
   * Computes the current values of the `$SYS` topics.
   * @param stats the current statistics, by node id
   * @param nowMs monotonic time
   * @returns values by topic, without the `$SYS/broker/` prefix
   */
  update(stats: ReadonlyMap<string, NodeStats>, version: string, nowMs: number): Record<string, string> {
    const all = sumOf([...stats.values()])
    const { connections, queuedMessages, queuedBytes, retained } = all
    this.#connectionsMax = Math.max(this.#connectionsMax, connections)
    this.#heapBytesMax = Math.max(this.#heapBytesMax, all.heapBytes)
    const offline = Math.max(0, all.sessions - all.attached)
    const stored = {
      'clients/disconnected': offline,
      'clients/expired': all.expiredSessions,
      'clients/total': connections + offline,
      'clients/maximum': this.#connectionsMax,
      'store/messages/count': queuedMessages + retained,
      'store/messages/bytes': queuedBytes,
      'retained messages/count': retained,
      'subscriptions/count': all.transientSubscriptions + all.persistentSubscriptions,
      'shared_subscriptions/count': all.sharedSubscriptions,
      'heap/maximum': this.#heapBytesMax,
      // Mosquitto still publishes these older names, and dashboards read them.
      'clients/active': connections,
      'clients/inactive': offline,
      'messages/stored': queuedMessages + retained,
      'nodes/count': stats.size,
    }
    this.#average(stats, nowMs)
    const loads = [...this.#loads].map(([topic, value]) => [`load/${topic}`, value.toFixed(2)])
    return {
      version: `flockmq version ${version}`,
      ...trafficTopics(all),
      ...textsOf(stored),
      ...Object.fromEntries(loads),
    }
  }

  #average(stats: ReadonlyMap<string, NodeStats>, nowMs: number): void {
    const minutes = this.#beforeMs === null ? 0 : (nowMs - this.#beforeMs) / 60_000
    for (const [topic, name] of LOADS) {
      const perMinute = minutes === 0 ? 0 : this.#increase(stats, name) / minutes
      for (const span of SPANS) {
        const key = `${topic}/${span}min`
        const kept = Math.exp(-minutes / span)
        this.#loads.set(key, perMinute + kept * ((this.#loads.get(key) ?? 0) - perMinute))
      }
    }
    this.#before = stats
    this.#beforeMs = nowMs
  }

  /**
   * Returns how much a counter has grown since the previous sample, summed over all nodes. If a node has restarted, its
   * counter is taken to have started at 0. Nodes without a previous sample are skipped.
   */
  #increase(stats: ReadonlyMap<string, NodeStats>, name: keyof NodeStats): number {
    let increase = 0
    for (const [node, nodeStats] of stats) {
      const before = this.#before.get(node)
      if (before !== undefined)
        increase += nodeStats[name] < before[name] ? nodeStats[name] : nodeStats[name] - before[name]
    }
    return increase
  }
}

function textsOf(values: Record<string, number>): Record<string, string> {
  return Object.fromEntries(Object.entries(values).map(([topic, value]) => [topic, String(value)]))
}
