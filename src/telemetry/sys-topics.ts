import { type Figures, sumOf } from './node-stats.ts'

/** Minutes over which mosquitto, and therefore everybody, averages. */
const SPANS = [1, 5, 15] as const

/** What is told as `load/...`: how much of it comes in a minute. */
const LOADS: readonly (readonly [string, keyof Figures])[] = [
  ['connections', 'connects'],
  ['bytes/received', 'bytesReceived'],
  ['bytes/sent', 'bytesSent'],
  ['messages/received', 'messagesReceived'],
  ['messages/sent', 'messagesSent'],
  ['publish/received', 'messagesReceived'],
  ['publish/sent', 'messagesSent'],
  ['publish/dropped', 'dropped'],
]

/** What a node tells of itself: names are mosquitto's. */
export function trafficTopics(figures: Figures): Record<string, string> {
  const { uptimeSeconds, ...counts } = figures
  const values = {
    'clients/connected': counts.connections,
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
 * The values of `$SYS/broker/...` under mosquitto's names, of the whole cluster.
 *
 * What grows is the sum of what the living nodes have counted since their starts. Loads are moving averages that begin
 * anew where another node goes on to publish them.
 *
 * Source: mosquitto(8), "Broker Status".
 */
export class SysTopics {
  readonly #loads = new Map<string, number>()
  /** Of the last look, by node. */
  #before: ReadonlyMap<string, Figures> = new Map()
  #beforeMs: number | null = null
  #connectionsMax = 0

  /**
   * @param told by each node's id
   * @param nowMs monotonic
   * @returns values by topic, without `$SYS/broker/`
   */
  look(told: ReadonlyMap<string, Figures>, version: string, nowMs: number): Record<string, string> {
    const all = sumOf([...told.values()])
    const { connections, queuedMessages, queuedBytes, retained } = all
    this.#connectionsMax = Math.max(this.#connectionsMax, connections)
    const away = Math.max(0, all.sessions - all.attached)
    const stored = {
      'clients/disconnected': away,
      'clients/total': connections + away,
      'clients/maximum': this.#connectionsMax,
      'store/messages/count': queuedMessages + retained,
      'store/messages/bytes': queuedBytes,
      'retained messages/count': retained,
      'nodes/count': told.size,
    }
    this.#average(told, nowMs)
    const loads = [...this.#loads].map(([topic, value]) => [`load/${topic}`, value.toFixed(2)])
    return {
      ...{ version: `flockmq version ${version}`, ...trafficTopics(all), ...textsOf(stored) },
      ...Object.fromEntries(loads),
    }
  }

  #average(told: ReadonlyMap<string, Figures>, nowMs: number): void {
    const minutes = this.#beforeMs === null ? 0 : (nowMs - this.#beforeMs) / 60_000
    for (const [topic, name] of LOADS) {
      const perMinute = minutes === 0 ? 0 : this.#grown(told, name) / minutes
      for (const span of SPANS) {
        const key = `${topic}/${span}min`
        const kept = Math.exp(-minutes / span)
        this.#loads.set(key, perMinute + kept * ((this.#loads.get(key) ?? 0) - perMinute))
      }
    }
    this.#before = told
    this.#beforeMs = nowMs
  }

  /** A node that began anew has counted from 0; one that was not heard before tells no difference yet. */
  #grown(told: ReadonlyMap<string, Figures>, name: keyof Figures): number {
    let grown = 0
    for (const [node, figures] of told) {
      const before = this.#before.get(node)
      if (before !== undefined) grown += figures[name] < before[name] ? figures[name] : figures[name] - before[name]
    }
    return grown
  }
}

function textsOf(values: Record<string, number>): Record<string, string> {
  return Object.fromEntries(Object.entries(values).map(([topic, value]) => [topic, String(value)]))
}
