import type { Publish, PublishHistory } from './history.ts'

/** An unfinished publish by this client, with its packet id and whether its PUBREC has arrived. */
export interface Outgoing {
  id: number
  publish: Publish
  state: 'sent' | 'recorded'
}

/** One delivery as the client sees it. */
export interface Incoming {
  id: number
  qos: number
  dup: boolean
  retain: boolean
  publish: Publish
}

interface Seen {
  id: number
  qos: number
  /** The connection on which the message last arrived. */
  link: number
  count: number
}

/**
 * The client's session state (MQTT section 4.1) and its delivery history. It checks that messages arrive once, in order
 * and with the right packet ids.
 */
export class SessionState {
  readonly outgoing: Outgoing[] = []
  /** QoS 2 messages between PUBLISH and PUBREL, by packet id. */
  readonly incoming = new Map<number, Publish>()
  /** QoS 1 messages that were received but not yet acknowledged. */
  readonly unacknowledged = new Map<number, Publish>()
  /** When the broker last used up the client's Receive Maximum, after which QoS 0 messages may pass the others. */
  exhaustedMs = Number.NEGATIVE_INFINITY
  readonly #seen = new Map<number, Seen>()
  readonly #last = new Map<string, number>()
  /**
   * Messages that were sent as retained. They may be redelivered until they are acknowledged, even after newer ones.
   */
  readonly #sentRetained = new Set<Publish>()
  /** By topic, a message that must be sent again because an older one was redelivered after it. */
  readonly #overdue = new Map<string, Publish>()
  /** The last live (not retained) delivery, by topic. */
  readonly #live = new Map<string, Publish>()
  /** By publisher and QoS of the delivery, a message from the latest of its connections. */
  readonly #newest = new Map<string, Publish>()
  /** The last retained delivery, by topic. */
  readonly #retained = new Map<string, { publish: Publish; link: number; qos: number }>()
  readonly #name: string
  readonly #ledger: PublishHistory
  #lastId = 0

  constructor(name: string, ledger: PublishHistory) {
    this.#name = name
    this.#ledger = ledger
  }

  /** The messages received so far, by number. */
  get seen(): ReadonlyMap<number, { count: number }> {
    return this.#seen
  }

  /** The lowest packet id that is free, as some client libraries choose it. These never reach the range of {@link nextId}. */
  lowestFreeId(): number {
    let free = 1
    while (this.outgoing.some(({ id }) => id === free)) free++
    return free
  }

  nextId(): number {
    do this.#lastId = Math.max(100, (this.#lastId % 60_000) + 1)
    while (this.outgoing.some(({ id }) => id === this.#lastId))
    return this.#lastId
  }

  /** Records that the broker sends a retained message for the first time. */
  retainedLeaves(publish: Publish): void {
    this.#sentRetained.add(publish)
  }

  /** M5: returns a newer message that must still follow an older one that was redelivered after a crash. */
  get overdue(): Publish | undefined {
    return [...this.#overdue.values()].find(({ qos, outcome }) => qos > 0 && outcome === 'accepted')
  }

  /** Called when the client unsubscribes, after which no more deliveries are required. */
  unsubscribed(): void {
    this.#overdue.clear()
  }

  /**
   * Checks one delivery. `persistent`: the session outlives its connections. `shared`: the message came through a
   * group, which may reassign messages between members. `sinceMs`: when the client subscribed.
   */
  received(message: Incoming, link: number, how: { persistent: boolean; shared: boolean; sinceMs: number }): void {
    const { persistent, shared, sinceMs } = how
    const { id, qos, publish, dup } = message
    if (qos > 0) this.#checkId(message)
    if (qos === 2) {
      // A retransmission within the QoS 2 exchange is not a new delivery.
      if (this.incoming.has(id)) return
      this.incoming.set(id, publish)
    }
    // An unacknowledged group message is reassigned to other members, which frees its packet id.
    if (qos === 1 && !shared) this.unacknowledged.set(id, publish)
    // Retained deliveries are tracked separately from live ones.
    if ((this.#overdue.get(publish.topic)?.number ?? Number.POSITIVE_INFINITY) <= publish.number) {
      this.#overdue.delete(publish.topic)
    }
    if (message.retain) return this.#checkRetained(message, link)
    this.#live.set(publish.topic, publish)
    const before = this.#seen.get(publish.number)
    if (before !== undefined && !shared) {
      // A QoS 0 delivery leaves no deduplication mark in the session's queue.
      const isRepublished = before.qos === 0 && publish.attempts > 1
      if (qos === 2 && !isRepublished) this.#fail(`M2: message ${publish.number} arrived twice at QoS 2`)
      // A publisher that resends at QoS 1 creates a second message.
      const once = publish.attempts === 1 && persistent && qos === 1
      if (once && before.link === link)
        this.#fail(`M9: message ${publish.number} was redelivered on the same connection`)
      if (once && (!dup || before.id !== id)) {
        this.#fail(`M9: message ${publish.number} arrived with packet id ${before.id} and again with ${id}, DUP ${dup}`)
      }
    }
    // A message first sent before the subscription arrives at the position of its retransmission.
    const first = publish.attempts === 1 || publish.sentMs > sinceMs
    if (before === undefined && !shared) {
      this.#checkWillOrder(publish, persistent, qos)
      if (first && !publish.will) this.#checkOrder(publish, persistent, qos)
      this.#checkAfterRetained(message, link)
    }
    this.#note(message, link)
  }

  /** M5: a retained message must not arrive after a newer live message on its topic. */
  #checkRetained({ publish, dup, qos }: Incoming, link: number): void {
    const { number, topic, answeredMs } = publish
    this.#retained.set(topic, { publish, link, qos })
    const live = this.#live.get(topic)
    if (live === undefined || answeredMs > live.sentMs) return
    // A QoS 0 message may never have been stored, so only the connection that delivered it knows of it.
    if (live.qos === 0 && this.#seen.get(live.number)!.link !== link) return
    // After a crash, a skipped message looks like a sent one. It is redelivered, and the newer message must follow it.
    if (dup) {
      if (!this.#sentRetained.has(publish)) this.#overdue.set(topic, live)
      return
    }
    this.#fail(`M5: message ${number}, retained on ${topic}, arrived after the newer message ${live.number}`)
  }

  /** M5: a retained message is followed neither by its own live copy nor by an earlier message of its publisher and QoS. */
  #checkAfterRetained({ publish, qos }: Incoming, link: number): void {
    const { number, topic, publisher, attempts, sentMs } = publish
    const retained = this.#retained.get(topic)
    if (retained?.link !== link || retained.publish.number < number || attempts > 1) return
    if (retained.publish.publisher !== publisher || retained.publish.qos !== publish.qos) return
    // A delivery at QoS 0 passes those that wait for the client's Receive Maximum.
    if (retained.qos === 0 && qos > 0) return
    if (this.#ledger.apartSince(sentMs)) return this.#ledger.noteBehindRetained()
    this.#fail(`M5: message ${number} on ${topic} arrived after the retained message ${retained.publish.number}`)
  }

  #note({ id, qos, publish }: Incoming, link: number): void {
    const count = (this.#seen.get(publish.number)?.count ?? 0) + 1
    this.#seen.set(publish.number, { id, qos, link, count })
  }

  #checkId({ id, publish, qos }: Incoming): void {
    const other = this.incoming.get(id) ?? this.unacknowledged.get(id)
    if (other === undefined) return
    if (other !== publish) {
      const as = this.incoming.has(id) ? 2 : 1
      this.#fail(`M9: packet id ${id} of message ${other.number} at QoS ${as} is used for ${publish.number}`)
    }
    if (qos === 1 && this.incoming.has(id)) this.#fail(`M9: message ${publish.number} changes its QoS`)
  }

  /** M6: a will does not follow a message of its client's next connection. `came` is the QoS of the delivery. */
  #checkWillOrder(publish: Publish, persistent: boolean, came: number): void {
    const { publisher, connection, will, number, sentMs } = publish
    const sinceMs = connection?.ownsSinceMs ?? null
    if (sinceMs === null) return
    const isLater = (other?: Publish): other is Publish =>
      other !== undefined && other.connection!.ownsSinceMs! > sinceMs
    if (!isLater(this.#newest.get(`${publisher} ${came}`))) this.#newest.set(`${publisher} ${came}`, publish)
    if (!will) return
    for (const qos of [0, 1, 2]) {
      const later = this.#newest.get(`${publisher} ${qos}`)
      if (!isLater(later)) continue
      const next = later.connection!
      if (qos === 0 && this.exhaustedMs > sentMs) this.#ledger.noteLateWill('Receive Maximum exhausted')
      else if (!next.kept && this.#ledger.lackedQuorum(next)) this.#ledger.noteLateWill('Clean Start without a quorum')
      else if (!persistent && this.#ledger.apartSince(next.connectedMs)) this.#ledger.noteLateWill('broken link')
      else this.#fail(`M6: will ${number} of ${publisher} arrived after message ${later.number} of a later connection`)
    }
  }

  /** M3: checks the order of one publisher's messages. `came` is the QoS of the delivery. */
  #checkOrder({ publisher, topic, qos, number, sentMs, outcome }: Publish, persistent: boolean, came: number): void {
    const stream = `${publisher} ${topic} ${qos}`
    const last = this.#last.get(stream)
    if (last !== undefined && last > number) {
      const moved = this.#moved(number, last)
      // After a publisher moves, its new node waits only briefly for its unacknowledged messages, and not for refused
      // ones.
      if (moved && qos > 0 && (outcome === 'unknown' || outcome === 'refused')) return this.#ledger.noteLate()
      // A message that waits for a broken link can be overtaken via another node, but a stored one cannot. QoS 0
      // follows the session.
      const waits = persistent ? came === 0 : moved
      if (waits && this.#ledger.apartSince(sentMs)) return this.#ledger.noteLate()
      this.#fail(`M3: message ${number} from ${publisher} on ${topic}, QoS ${qos}, arrived after ${last}`)
    }
    this.#last.set(stream, number)
  }

  /**
   * Whether the two messages may have gone through different nodes. A message that was sent twice may have taken either
   * node.
   */
  #moved(number: number, last: number): boolean {
    const { publishes } = this.#ledger
    const [earlier, later] = [publishes[number]!, publishes[last]!]
    return [...earlier.nodes].some((node) => [...later.nodes].some((other) => other !== node))
  }

  #fail(reason: string): never {
    return this.#ledger.fail(`${reason} (${this.#name})`)
  }
}
