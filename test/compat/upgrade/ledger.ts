/** What was published and what arrived, and the rules that compare the two. */

export interface Published {
  topic: string
  /** Increases with each message on the topic. It is the payload. */
  sequence: number
  qos: 1 | 2
  /** A refused message may or may not arrive. A forbidden one, such as a withdrawn will, must not. */
  outcome: 'pending' | 'acknowledged' | 'refused' | 'forbidden'
  /** Whether its publisher sent it again after a reconnect. At QoS 1, that is a new message. */
  wasResent?: boolean
}

export interface Receiver {
  name: string
  /** False for a `$share` group, whose members receive in parallel. */
  ordered: boolean
  /** The QoS of its subscription. Default: 2. */
  qos?: 1 | 2
  arrivals: { topic: string; sequence: number; dup: boolean }[]
}

export const keyOf = ({ topic, sequence }: { topic: string; sequence: number }) => `${topic} #${sequence}`

/** Returns the lost, duplicated, reordered and unexpected messages of a receiver that subscribed to all of them. */
export function violations(published: readonly Published[], { name, ordered, qos = 2, arrivals }: Receiver): string[] {
  const byKey = new Map(published.map((message) => [keyOf(message), message]))
  const seen = new Set<string>()
  const highest = new Map<string, number>()
  const found: string[] = []
  for (const arrival of arrivals) {
    const key = keyOf(arrival)
    const message = byKey.get(key)
    if (message === undefined || message.outcome === 'forbidden') found.push(`${name}: unexpected ${key}`)
    else if (seen.has(key)) {
      // A group passes a message on as a new PUBLISH, but a session's retransmission has DUP.
      const mayRepeat = Math.min(message.qos, qos) === 1 && (arrival.dup || message.wasResent || !ordered)
      if (!mayRepeat) found.push(`${name}: duplicated ${key}`)
    } else if (ordered && message.outcome === 'acknowledged') {
      const before = highest.get(arrival.topic) ?? 0
      if (arrival.sequence < before) found.push(`${name}: reordered ${key}, after #${before}`)
      highest.set(arrival.topic, Math.max(before, arrival.sequence))
    }
    seen.add(key)
  }
  for (const [key, { outcome }] of byKey) {
    if (outcome === 'acknowledged' && !seen.has(key)) found.push(`${name}: lost ${key}`)
  }
  return found
}
