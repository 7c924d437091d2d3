import type { BrokerWorld } from './world.ts'

/** The broker has violated a guarantee. */
export class Violation extends Error {
  override name = 'Violation'
}

/** The shared subscription whose deliveries are checked. */
export const GROUP = '$share/g/s/+'

/** What the checks of the order need to know about a client's connection. */
interface Connection {
  readonly connectedMs: number
  /** When the CONNACK left the broker; null before. */
  readonly ownsSinceMs: number | null
  /** Whether it has a persistent session or a will. */
  readonly kept: boolean
}

/** One published message and its outcome. Messages are numbered in the order of sending. */
export interface Publish {
  readonly number: number
  readonly tenant: string
  /** The name of the publishing client. */
  readonly publisher: string
  readonly topic: string
  readonly qos: 0 | 1 | 2
  readonly retain: boolean
  readonly will: boolean
  /** When the message was first sent. For a will, the time of its CONNECT. */
  readonly sentMs: number
  /** The connection on which it was first sent. For a will, the one that set it. */
  connection: Connection | null
  /** How many times it was sent. */
  attempts: number
  /** Nodes to which it was sent, by name. */
  readonly nodes: Set<string>
  /** `open`: no response yet. `unknown`: no response will ever arrive. */
  outcome: 'open' | 'accepted' | 'refused' | 'unknown'
  answeredMs: number
  /** When the broker first sent it to a subscriber. */
  leftMs: number
  /** The group member that owns the message permanently, because its PUBREC is committed. */
  member: { readonly name: string; readonly persistent: boolean } | null
}

/** Two nodes reconnect within this time after the network between them has healed. */
export const LINK_MS = 5_000

/**
 * The history of all publishes in a run. Each payload contains the message's number, so a receiver can look up its
 * record.
 */
export class PublishHistory {
  readonly publishes: Publish[] = []
  readonly #it: BrokerWorld

  constructor(it: BrokerWorld) {
    this.#it = it
  }

  /** Counts a message that arrived after one that its publisher sent later through another node. */
  noteLate(): void {
    this.#it.count('late messages of publishers that moved')
  }

  /** Counts a will that arrived after a message of its client's next connection. */
  noteLateWill(cause: string): void {
    this.#it.count(`excused: late will, ${cause}`)
  }

  /** Whether this connection may have been accepted while its session's range had no quorum. */
  lackedQuorum({ connectedMs, ownsSinceMs }: Connection): boolean {
    return this.#it.lacksQuorum(connectedMs, ownsSinceMs!)
  }

  /** Counts a message that waited for a failed node or link, and arrived after a retained one that is not older. */
  noteBehindRetained(): void {
    this.#it.count('excused: live message behind a retained one during a failure')
  }

  /** Whether any node has been down or unreachable since `ms`, or so shortly before that links had not reconnected. */
  apartSince(ms: number): boolean {
    return this.#it.apartUntilMs() + LINK_MS > ms
  }

  get nowMs(): number {
    return this.#it.world.elapsedMs
  }

  add(fields: Pick<Publish, 'tenant' | 'publisher' | 'topic' | 'qos' | 'retain' | 'will'>): Publish {
    const publish: Publish = {
      ...fields,
      number: this.publishes.length,
      sentMs: this.nowMs,
      connection: null,
      attempts: 0,
      nodes: new Set<string>(),
      outcome: 'open',
      answeredMs: Number.POSITIVE_INFINITY,
      leftMs: Number.POSITIVE_INFINITY,
      member: null,
    }
    this.publishes.push(publish)
    return publish
  }

  answered(publish: Publish, accepted: boolean): void {
    if (publish.outcome !== 'open') return
    publish.outcome = accepted ? 'accepted' : 'refused'
    publish.answeredMs = this.nowMs
  }

  /** Looks up the publish of a payload, and checks that it belongs to this tenant and topic (M8). */
  read(tenant: string, topic: string, payload: Buffer): Publish {
    const text = payload.toString('latin1')
    const number = Number.parseInt(text, 10)
    const publish = this.publishes[number]
    if (publish === undefined) this.fail(`M1: received a message that was never published: "${text.slice(0, 40)}"`)
    if (publish.tenant !== tenant)
      this.fail(`M8: ${tenant} received message ${number} of ${publish.tenant}, topic ${topic}`)
    if (publish.topic !== topic)
      this.fail(`M1: message ${number} was published on ${publish.topic} but arrived on ${topic}`)
    if (text !== payloadOf(publish).toString('latin1')) this.fail(`M1: the payload of message ${number} is corrupt`)
    return publish
  }

  /** Fails the run, even if the caller catches the exception. */
  fail(reason: string): never {
    const violation = new Violation(reason)
    this.#it.world.fail(violation)
    throw violation
  }
}

/** Builds a payload from the message number and padding derived from it. Some payloads are large. */
export function payloadOf({ number, tenant }: Pick<Publish, 'number' | 'tenant'>): Buffer {
  const length = number % 17 === 0 ? 3_000 : number % 40
  return Buffer.from(`${number} ${tenant} ${'.'.repeat(length)}`)
}

export function matches(filter: string, topic: string): boolean {
  const [levels, names] = [filter.split('/'), topic.split('/')]
  for (const [i, level] of levels.entries()) {
    if (level === '#') return true
    if (i >= names.length || (level !== '+' && level !== names[i])) return false
  }
  return levels.length === names.length
}
