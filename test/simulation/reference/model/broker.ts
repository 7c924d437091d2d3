/**
 * The model: a broker for one tenant that does one thing at a time. Each method takes effect completely before the next
 * one begins. Time is an input, and `sendable` returns the output.
 */
import {
  allowsGaps,
  type Copy,
  copyFor,
  destinationOf,
  isShared,
  liveCopy,
  type Message,
  matches,
  retainedCopy,
  type Session,
  type Settings,
  type Subscription,
  subscribe,
  unsubscribe,
  wantsRetained,
} from './session.ts'

export interface ConnectOptions {
  cleanStart: boolean
  /** 0 for a clean session. */
  sessionSeconds: number
  receiveMaximum: number
  will: (Message & { delaySeconds: number }) | null
}

export interface Queued extends Copy {
  message: Message
  expiresMs: number
  /** The shared subscription through which it came. */
  group: string | null
  /** Whether it has been sent on any connection, and on the current one. The caller sets `wasSent` after its write. */
  wasSent: boolean
  isInFlight: boolean
}

interface Client {
  session: Session
  options: ConnectOptions
  queue: Queued[]
  /** When the will is due and when the session ends, while the client is offline. */
  willMs: number
  endMs: number
}

export class Broker {
  nowMs = 0
  readonly #settings: Settings
  readonly #clients = new Map<string, Client>()
  readonly #retained = new Map<string, { message: Message; expiresMs: number }>()
  #delayed: { message: Message; dueMs: number }[] = []

  constructor(settings: Settings) {
    this.#settings = settings
  }

  /** Publishes the delayed messages and the wills that are due, and ends the sessions that have expired. */
  advance(nowMs: number): void {
    this.nowMs = nowMs
    const due = this.#delayed.filter(({ dueMs }) => dueMs <= nowMs).sort((a, b) => a.dueMs - b.dueMs)
    this.#delayed = this.#delayed.filter(({ dueMs }) => dueMs > nowMs)
    for (const { message } of due) this.route(message)
    for (const client of this.#clients.values()) {
      if (client.endMs <= nowMs) this.#endSession(client)
      else if (client.willMs <= nowMs) this.#publishWill(client)
    }
  }

  /** Takes over the client's connection, if it has one. Returns Session Present. */
  connect(id: string, options: ConnectOptions): boolean {
    if (this.#clients.get(id)?.session.isOnline) this.disconnect(id, false)
    if (options.cleanStart && this.#clients.has(id)) this.#endSession(this.#clients.get(id)!)
    const resumed = this.#clients.get(id)
    const session = { client: id, isOnline: true, subscriptions: resumed?.session.subscriptions ?? [] }
    this.#clients.set(id, { session, options, queue: resumed?.queue ?? [], willMs: Infinity, endMs: Infinity })
    return resumed !== undefined
  }

  /** @param isOrderly true after a DISCONNECT, which discards the will */
  disconnect(id: string, isOrderly: boolean): void {
    const client = this.#clients.get(id)!
    const { queue, options } = client
    client.session = { ...client.session, isOnline: false }
    client.options = { ...options, will: isOrderly ? null : options.will }
    client.willMs = this.nowMs + (options.will?.delaySeconds ?? 0) * 1_000
    client.endMs = this.nowMs + options.sessionSeconds * 1_000
    const returned = queue.filter(({ group, qos }) => group !== null && qos === 1)
    client.queue = queue.filter((each) => each.qos > 0 && !returned.includes(each))
    for (const each of queue) each.isInFlight = false
    this.advance(this.nowMs)
    for (const { group, message, expiresMs } of returned) this.#toGroup(group!, message, expiresMs)
  }

  subscribe(id: string, subscription: Subscription): void {
    const client = this.#clients.get(id)!
    const getsRetained = wantsRetained(client.session, subscription)
    client.session = subscribe(client.session, subscription)
    for (const { message, expiresMs } of getsRetained ? this.#retained.values() : []) {
      if (matches(subscription.filter, message.topic))
        this.enqueue(id, retainedCopy(subscription, message), message, expiresMs, null)
    }
  }

  unsubscribe(id: string, filter: string): void {
    const client = this.#clients.get(id)!
    client.session = unsubscribe(client.session, filter)
  }

  /** Returns false if a limit refuses the message, which then has no effect. QoS 0 cannot be refused. */
  publish(sent: Message): boolean {
    const { topic, delayMs } = destinationOf(sent.topic, this.#settings)
    const message = { ...sent, topic }
    if (delayMs > 0) this.#delayed.push({ message, dueMs: this.nowMs + delayMs })
    else if (message.qos > 0 && this.isRefused(message)) return false
    else this.route(message)
    return true
  }

  /** How long the rate quotas make the tenant's publishers wait after this message. */
  pauseMsAfter(sent: Message): number {
    const { inboundMessagesPerSecondMax = Infinity, persistentFanoutBytesPerSecondMax = Infinity } = this.#settings
    const bytes = this.#storing({ ...sent, ...destinationOf(sent.topic, this.#settings) }).length * sent.payload.length
    return 1_000 * Math.max(1 / inboundMessagesPerSecondMax, bytes / persistentFanoutBytesPerSecondMax)
  }

  /** Returns what the client is sent now. A QoS 0 message passes those that wait for its Receive Maximum. */
  sendable(id: string): Queued[] {
    const client = this.#clients.get(id)!
    const queue = client.queue.filter(({ wasSent, expiresMs }) => wasSent || expiresMs > this.nowMs)
    let free = client.options.receiveMaximum - queue.filter(({ isInFlight }) => isInFlight).length
    const next = queue.filter(({ qos, isInFlight }) => !isInFlight && (qos === 0 || free-- > 0))
    for (const each of next) each.isInFlight = true
    client.queue = queue.filter(({ qos }) => qos > 0)
    return next
  }

  /** True if the caller must disconnect the client, because its clean session cannot go on without a gap. */
  hasOverflowed(id: string): boolean {
    return this.#lacksMemory(this.#clients.get(id)!, 0)
  }

  acknowledge(id: string, queued: Queued): void {
    const client = this.#clients.get(id)!
    client.queue = client.queue.filter((each) => each !== queued)
  }

  isRefused(message: Message): boolean {
    const { queueDropPolicy, persistentSessionBytesMax = Infinity } = this.#settings
    const storing = this.#storing(message)
    const queued = [...this.#clients.values()].filter(isPersistent).flatMap(({ queue }) => queue)
    const bytes = queued.reduce((sum, each) => sum + each.message.payload.length, 0)
    if (storing.length > 0 && bytes + storing.length * message.payload.length > persistentSessionBytesMax) return true
    if (queueDropPolicy === 'refuse' && storing.some((client) => this.#isFull(client))) return true
    return message.retain && !this.#mayRetain(message)
  }

  route(message: Message): void {
    const expiresMs = this.nowMs + message.expirySeconds * 1_000
    if (message.retain && message.payload === '') this.#retained.delete(message.topic)
    else if (message.retain && this.#mayRetain(message)) this.#retained.set(message.topic, { message, expiresMs })
    const groups = new Set<string>()
    for (const [id, { session }] of this.#clients) {
      const copy = liveCopy(session, message)
      if (copy !== null) this.enqueue(id, copy, message, expiresMs, null)
      for (const { filter } of session.subscriptions)
        if (isShared(filter) && matches(filter, message.topic)) groups.add(filter)
    }
    for (const group of groups) this.#toGroup(group, message, expiresMs)
  }

  enqueue(id: string, copy: Copy, message: Message, expiresMs: number, group: string | null): void {
    const client = this.#clients.get(id)!
    const { queueDropPolicy = 'oldest' } = this.#settings
    if (copy.qos > 0 && group === null && queueDropPolicy !== 'refuse' && this.#isFull(client)) {
      const oldest = this.#counted(client).find(({ wasSent }) => !wasSent)
      if (queueDropPolicy === 'newest' || oldest === undefined) return
      client.queue = client.queue.filter((each) => each !== oldest)
    }
    if (copy.qos > 0 && allowsGaps(this.#settings) && this.#lacksMemory(client, message.payload.length)) return
    client.queue.push({ ...copy, message, expiresMs, group, wasSent: false, isInFlight: false })
  }

  /** Any member would do. This chooses the first one that is online, or else the first one. */
  #toGroup(group: string, message: Message, expiresMs: number): void {
    const members = [...this.#clients.values()].flatMap(({ session }) =>
      session.subscriptions.filter(({ filter }) => filter === group).map((own) => ({ session, own })),
    )
    const member = members.find(({ session }) => session.isOnline) ?? members[0]
    if (member === undefined) return
    const copy = copyFor([member.own], message)
    if (member.session.isOnline || copy.qos > 0) this.enqueue(member.session.client, copy, message, expiresMs, group)
  }

  #storing(message: Message): Client[] {
    return [...this.#clients.values()].filter((each) => isPersistent(each) && liveCopy(each.session, message)?.qos)
  }

  /** Returns the messages that count against the limit of the client's queue. */
  #counted({ queue }: Client): Queued[] {
    return queue.filter(({ qos, group, expiresMs }) => qos > 0 && group === null && expiresMs > this.nowMs)
  }

  #isFull(client: Client): boolean {
    return isPersistent(client) && this.#counted(client).length >= (this.#settings.queueMessagesMax ?? Infinity)
  }

  #lacksMemory(client: Client, bytes: number): boolean {
    const waiting = client.queue.filter(({ qos, wasSent }) => qos > 0 && !wasSent)
    const total = waiting.reduce((sum, { message }) => sum + message.payload.length, bytes)
    return !isPersistent(client) && total > (this.#settings.queueBytesMax ?? Infinity)
  }

  #mayRetain({ topic, payload }: Message): boolean {
    const topics = [...this.#retained.keys()].filter((each) => each !== topic)
    return payload === '' || topics.length < (this.#settings.retainTopicsMax ?? Infinity)
  }

  #endSession(client: Client): void {
    this.#clients.delete(client.session.client)
    this.#publishWill(client)
  }

  #publishWill(client: Client): void {
    const { will } = client.options
    client.options = { ...client.options, will: null }
    if (will !== null) this.route({ ...will, topic: destinationOf(will.topic, this.#settings).topic })
  }
}

const isPersistent = ({ options }: Client): boolean => options.sessionSeconds > 0
