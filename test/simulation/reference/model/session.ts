/** Sessions, and the copies of a message that they get. The broker and the checker share these rules. */

export type QoS = 0 | 1 | 2

export interface Message {
  topic: string
  /** Names the message. It is empty if the message deletes a retained one. */
  payload: string
  qos: QoS
  retain: boolean
  /** Infinity if it never expires. */
  expirySeconds: number
  /** The client id, or empty for HTTP. */
  publisher: string
}

export interface Subscription {
  filter: string
  qos: QoS
  noLocal: boolean
  retainAsPublished: boolean
  retainHandling: 0 | 1 | 2
  /** The Subscription Identifier, or 0. */
  id: number
}

export interface Session {
  client: string
  isOnline: boolean
  subscriptions: readonly Subscription[]
}

/** How a message is sent to one subscriber. */
export interface Copy {
  qos: QoS
  retain: boolean
  /** The Subscription Identifiers, sorted and without repeats. */
  ids: number[]
}

/** The tenant's settings and rules that decide about delivery. A limit that is absent is never reached. */
export interface Settings {
  durability?: 'quorum-sync' | 'quorum-mem' | 'none'
  queueMessagesMax?: number
  /**
   * The bytes that may wait in memory for a clean session. The broker applies it to stored queues too, which the model
   * does not, so a program with it has only clean sessions.
   */
  queueBytesMax?: number
  /** If it is absent, a full stored queue drops its oldest message, and a clean session's drops none. */
  queueDropPolicy?: 'oldest' | 'newest' | 'refuse'
  persistentSessionBytesMax?: number
  retainTopicsMax?: number
  inboundMessagesPerSecondMax?: number
  persistentFanoutBytesPerSecondMax?: number
  /** A rule moves each key to its value. */
  moves?: Record<string, string>
}

/** Whether a clean session whose queue is full loses messages, instead of its connection. */
export const allowsGaps = ({ queueDropPolicy }: Settings): boolean =>
  queueDropPolicy === 'oldest' || queueDropPolicy === 'newest'

const GROUP = /^\$o?share\/[^/]+\//

export const isShared = (filter: string): boolean => GROUP.test(filter)

export function matches(filter: string, topic: string): boolean {
  const wanted = filter.replace(GROUP, '').split('/')
  const levels = topic.split('/')
  for (const [i, level] of wanted.entries()) {
    if (level === '#') return true
    if (i >= levels.length || (level !== '+' && level !== levels[i])) return false
  }
  return wanted.length === levels.length
}

export function subscribe<S extends Session>(session: S, subscription: Subscription): S {
  return { ...session, subscriptions: [...unsubscribe(session, subscription.filter).subscriptions, subscription] }
}

export function unsubscribe<S extends Session>(session: S, filter: string): S {
  return { ...session, subscriptions: session.subscriptions.filter((each) => each.filter !== filter) }
}

/** The session's own subscriptions that match the message. Shared ones belong to their group. */
export function matching({ client, subscriptions }: Session, { topic, publisher }: Message): Subscription[] {
  return subscriptions.filter(
    ({ filter, noLocal }) => !isShared(filter) && matches(filter, topic) && !(noLocal && publisher === client),
  )
}

/** Overlapping subscriptions get one copy, with their highest QoS and all their identifiers. */
export function copyFor(subscriptions: readonly Subscription[], message: Message): Copy {
  return {
    qos: Math.min(message.qos, Math.max(...subscriptions.map(({ qos }) => qos))) as QoS,
    retain: message.retain && subscriptions.some(({ retainAsPublished }) => retainAsPublished),
    ids: [...new Set(subscriptions.map(({ id }) => id))].filter((id) => id > 0).sort(),
  }
}

/** Returns what a session gets when the message is published. An offline session gets nothing at QoS 0. */
export function liveCopy(session: Session, message: Message): Copy | null {
  const subscriptions = matching(session, message)
  if (subscriptions.length === 0) return null
  const copy = copyFor(subscriptions, message)
  return session.isOnline || copy.qos > 0 ? copy : null
}

/** Whether a SUBSCRIBE is sent the retained messages. `session` is the state before it. */
export function wantsRetained(session: Session, { filter, retainHandling }: Subscription): boolean {
  if (isShared(filter) || retainHandling === 2) return false
  return retainHandling === 0 || !session.subscriptions.some((each) => each.filter === filter)
}

export function retainedCopy(subscription: Subscription, message: Message): Copy {
  return { ...copyFor([subscription], message), retain: true }
}

/** Splits the delay off a topic such as `$delayed/5/a`, and applies the tenant's rules to the rest. */
export function destinationOf(sentTopic: string, { moves = {} }: Settings): { topic: string; delayMs: number } {
  const [, seconds = '0', topic = sentTopic] = /^\$delayed\/(\d+)\/(.*)/.exec(sentTopic) ?? []
  return { topic: moves[topic] ?? topic, delayMs: Number(seconds) * 1_000 }
}
