import { topicMatches } from '../../../src/domain/topic.ts'

/**
 * The outcome of a publish: `ok` if acknowledged, `failed` if refused with a reason code, `unknown` if there was no
 * response.
 */
export type Outcome = 'ok' | 'unknown' | 'failed'

/** One application message of one publisher, however often it was sent. */
export interface Publish {
  /** Unique in the history; the payload begins with it. */
  id: string
  publisher: string
  topic: string
  qos: 0 | 1 | 2
  /** Its position among its publisher's publishes, in the order in which they were first sent. */
  number: number
  sentMs: number
  /** When the PUBACK or PUBREC arrived, or null if none did. */
  answeredMs: number | null
  outcome: Outcome
  /** How often it was sent. Above 1, the broker may legitimately store a QoS 1 message twice. */
  sends: number
  /** The connections on which it was sent. Recorded only in a cluster. */
  ways?: ConnectionRecord[]
}

/** One connection of a client, from the client's point of view. */
export interface ConnectionRecord {
  node: string
  /** When the CONNECT was sent. */
  dialledMs: number
  /** When the CONNACK arrived. */
  acceptedMs: number
}

/** A message as the client's application sees it, after QoS 2 deduplication by packet id. */
export interface Delivery {
  session: string
  id: string
  topic: string
  qos: 0 | 1 | 2
  dup: boolean
  packetId: number
  /** The sequence number of the connection within its session. */
  connection: number
  atMs: number
  /** The subscriber's node. Recorded only in a cluster. */
  node?: string
}

/** A session that must receive, in order, every message on `filter` that is sent after `sinceMs`. */
export interface Session {
  name: string
  filter: string
  /** When the SUBACK arrived. */
  sinceMs: number
  /** For a transient session, messages sent before this time may be missing. Defaults to `sinceMs`. */
  dueMs?: number
  /** For a shared subscription, the member sessions. Each message must reach one of them. */
  members?: readonly string[]
}

/** Everything that the clients of one run observed, in order. */
export interface History {
  publishes: Publish[]
  deliveries: Delivery[]
  sessions: Session[]
  /** Violations that a single client detected by itself: see {@link Anomaly}. */
  anomalies: Anomaly[]
}

/**
 * `session-lost`: a CONNACK without Session Present. `protocol`: an unsolicited acknowledgement or a reused packet id.
 */
export interface Anomaly {
  kind: 'session-lost' | 'protocol'
  session: string
  detail: string
}

/**
 * - `lost`: acknowledged but never delivered.
 * - `doubled`: a QoS 2 message was delivered twice.
 * - `passed-on`: one member got a message at QoS 1, and then another at QoS 2. Only a caller that knows of a missing
 *   acknowledgement or a failure may excuse it.
 * - `order`: two messages of the same publisher, topic and QoS arrived out of order.
 * - `ghost`: never published, or delivered with another topic.
 * - `unmarked`: a QoS 1 message that was sent once was redelivered without DUP [MQTT-3.3.1-1].
 * - `resend-order`: messages were resent in a different order than they were first sent [MQTT-4.6.0-1].
 */
export interface Violation {
  kind: 'lost' | 'doubled' | 'passed-on' | 'order' | 'ghost' | 'unmarked' | 'resend-order' | Anomaly['kind']
  session: string
  detail: string
  /** The details of an `order` violation. */
  overtaken?: Overtaken
}

/** `late` arrived as `delivery`, after `later`, although it had been published first. */
export interface Overtaken {
  late: Publish
  delivery: Delivery
  later: Publish
}

export function newHistory(): History {
  return { publishes: [], deliveries: [], sessions: [], anomalies: [] }
}

/**
 * Checks that every acknowledged message was delivered as MQTT guarantees, whatever crashed meanwhile. All sessions
 * must have been drained. The checker knows only MQTT, and nothing about the broker's internals.
 *
 * A refused publish may or may not be delivered, because one inbox may have stored it while another failed.
 */
export function check(history: History): Violation[] {
  const violations: Violation[] = [...history.anomalies]
  const published = new Map(history.publishes.map((publish) => [publish.id, publish]))
  for (const session of history.sessions) {
    const { members = [session.name] } = session
    const deliveries = history.deliveries.filter((delivery) => members.includes(delivery.session))
    const known = deliveries.filter((delivery) => isKnown(delivery, published, violations))
    violations.push(...findLost(session, history.publishes, known), ...findRepeated(session, known, published))
    // A shared subscription guarantees no order across its members.
    if (session.members !== undefined) continue
    violations.push(...findDisorder(session, known, published), ...findResendDisorder(session, known))
  }
  return violations
}

/** Returns the publishes that a session must receive. Tests use it to wait for the end of a run. */
export function owed({ filter, sinceMs, dueMs = sinceMs }: Session, publishes: readonly Publish[]): Publish[] {
  return publishes.filter(
    ({ outcome, sentMs, topic }) => outcome === 'ok' && sentMs >= dueMs && topicMatches(filter, topic),
  )
}

function isKnown(delivery: Delivery, published: ReadonlyMap<string, Publish>, violations: Violation[]): boolean {
  const { session, id, topic } = delivery
  const publish = published.get(id)
  if (publish?.topic === topic) return true
  const detail = publish === undefined ? `${id} was never published` : `${id} came with topic ${topic}`
  violations.push({ kind: 'ghost', session, detail })
  return false
}

function findLost(session: Session, publishes: readonly Publish[], deliveries: readonly Delivery[]): Violation[] {
  const got = new Set(deliveries.map(({ id }) => id))
  return owed(session, publishes)
    .filter(({ id }) => !got.has(id))
    .map(({ id, qos, sentMs, answeredMs }) => ({
      kind: 'lost',
      session: session.name,
      detail: `${id}, QoS ${qos}, sent at ${ms(sentMs)}, acknowledged at ${ms(answeredMs!)}`,
    }))
}

function findRepeated(
  session: Session,
  deliveries: readonly Delivery[],
  published: ReadonlyMap<string, Publish>,
): Violation[] {
  const violations: Violation[] = []
  const first = new Map<string, Delivery>()
  for (const delivery of deliveries) {
    const { id, qos, dup } = delivery
    const before = first.get(id)
    if (before === undefined) {
      first.set(id, delivery)
      continue
    }
    const detail = `${id}, ${at(before)}, then ${at(delivery)}`
    const { sends, qos: publishQos } = published.get(id)!
    if (before.qos === 1 && qos === 2 && before.session !== delivery.session) {
      violations.push({ kind: 'passed-on', session: session.name, detail })
      first.set(id, delivery)
    } else if (qos === 2 || before.qos === 2) violations.push({ kind: 'doubled', session: session.name, detail })
    // A message that one member did not acknowledge may go to another, for which it is not a duplicate.
    else if (session.members !== undefined) continue
    // A resent QoS 2 publish is deduplicated by the broker, however often it was sent.
    else if (!dup && (sends === 1 || publishQos === 2)) {
      violations.push({ kind: 'unmarked', session: session.name, detail })
    }
  }
  return violations
}

/** Checks the order of first deliveries only, because a duplicate may arrive late (MQTT 5.0 4.6, non-normative). */
function findDisorder(
  session: Session,
  deliveries: readonly Delivery[],
  published: ReadonlyMap<string, Publish>,
): Violation[] {
  const violations: Violation[] = []
  const seen = new Set<string>()
  const newest = new Map<string, Publish>()
  for (const delivery of deliveries) {
    const { id } = delivery
    if (seen.has(id)) continue
    seen.add(id)
    const publish = published.get(id)!
    // A message first sent before the SUBACK may be delivered only when it is resent.
    if (publish.sentMs < session.sinceMs) continue
    const stream = `${publish.publisher}\0${publish.topic}\0${publish.qos}`
    const before = newest.get(stream)
    if (before === undefined || before.number < publish.number) newest.set(stream, publish)
    else {
      const detail = `${describePublish(publish)} came after ${describePublish(before)}`
      const overtaken = { late: publish, delivery, later: before }
      violations.push({ kind: 'order', session: session.name, detail, overtaken })
    }
  }
  return violations
}

/** Checks that a new connection resends messages, with their old packet ids, in their original order. */
function findResendDisorder(session: Session, deliveries: readonly Delivery[]): Violation[] {
  const violations: Violation[] = []
  /** The position of the first delivery, by packet id and message. */
  const places = new Map<string, number>()
  let connection = -1
  let last = -1
  deliveries.forEach((delivery, place) => {
    if (delivery.connection !== connection) {
      connection = delivery.connection
      last = -1
    }
    const name = `${delivery.packetId} ${delivery.id}`
    const before = places.get(name)
    // On the same connection, this is a new delivery of a resent publish that happens to reuse a free packet id.
    if (before === undefined || deliveries[before]!.connection === connection) {
      places.set(name, place)
      return
    }
    if (before < last) {
      const detail = `${delivery.id} was repeated after ${deliveries[last]!.id}, and had been sent before it`
      violations.push({ kind: 'resend-order', session: session.name, detail })
    }
    last = Math.max(last, before)
  })
  return violations
}

function describePublish({ id, topic, qos, outcome, sends, sentMs }: Publish): string {
  return `${id} (${topic}, QoS ${qos}, ${outcome}, sent ${sends} times, first at ${ms(sentMs)})`
}

function at({ connection, packetId, dup, atMs }: Delivery): string {
  return `connection ${connection} packet id ${packetId}${dup ? ' DUP' : ''} at ${ms(atMs)}`
}

function ms(value: number): string {
  return `${value.toFixed(1)} ms`
}
