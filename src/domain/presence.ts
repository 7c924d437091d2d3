/** The topics and the payload of presence: the broker's record of whether a client is online (docs/applications/presence.md). */
import { asBuffer } from '../base/bytes/binary.ts'
import type { Message } from './message.ts'
import { cutToFit, encodeDisallowed } from './topic.ts'

export const PRESENCE_PREFIX = '$presence/'

/** Why a client is offline. A reason's index is its stored code, so add new ones at the end. */
export const OFFLINE_REASONS = [
  'connection-lost',
  'by-client',
  'keep-alive',
  'taken-over',
  'kicked',
  'banned',
  'not-authorized',
  'auth-expired',
  'protocol-error',
  'quota',
  'redirected',
  'stopping',
  'server-error',
  'node-lost',
  'session-deleted',
  'restored',
] as const
export type OfflineReason = (typeof OFFLINE_REASONS)[number]

export interface PresenceState {
  clientId: string
  online: boolean
  /** Rises with every change of this client's state. It is also the timestamp of the message that carries the state. */
  version: number
  /** When the change was committed, in ms since 1970. */
  timeMs: number
  user: string
  /** Set only if the client is offline. */
  reason?: OfflineReason
}

/**
 * Returns the topic of a client's state. `%`, `/`, `+`, `#`, control characters and non-characters are percent-encoded,
 * so the id is one topic level that every client accepts.
 */
export function presenceTopic(clientId: string): string {
  return encodeDisallowed(formerPresenceTopic(clientId))
}

/** Returns the topic that release fa4c17ad used. It differs only for an id with control characters or non-characters. */
export function formerPresenceTopic(clientId: string): string {
  return PRESENCE_PREFIX + clientId.replace(/[%/+#]/g, encodeURIComponent)
}

/**
 * Returns a state that has its former topic with the current one, and any other message itself. Such states remain in
 * queues, streams and backups, and come from nodes that are not upgraded yet.
 */
export function withCurrentTopic(message: Message): Message {
  if (!isPresenceTopic(message.topic)) return message
  const topic = encodeDisallowed(message.topic)
  return topic !== message.topic && isPresenceState(message) ? { ...message, topic: cutToFit(topic) } : message
}

/** Hot path: the first comparison rules out every topic that does not begin with `$`. */
export function isPresenceTopic(topic: string): boolean {
  return topic.charCodeAt(0) === 0x24 && topic.startsWith(PRESENCE_PREFIX)
}

export function encodePresence({ clientId, online, version, timeMs, user, reason }: PresenceState): Buffer {
  return Buffer.from(JSON.stringify({ clientId, online, version, timeMs, user, reason }))
}

/** Returns null for any other payload. */
export function decodePresence(payload: Uint8Array): PresenceState | null {
  try {
    const state = JSON.parse(asBuffer(payload).toString()) as PresenceState
    const hasTexts = typeof state.clientId === 'string' && typeof state.user === 'string'
    const hasNumbers = Number.isSafeInteger(state.version) && Number.isSafeInteger(state.timeMs)
    return hasTexts && hasNumbers && typeof state.online === 'boolean' ? state : null
  } catch {
    return null
  }
}

/**
 * Returns the state in a message that the broker wrote, or null for an ordinary message. Clients can publish to these
 * topics while presence is off, even a copy of a state, but they do not set a message's timestamp.
 */
export function presenceStateOf({ topic, payload, timestamp }: Message): PresenceState | null {
  const state = isPresenceTopic(topic) ? decodePresence(payload) : null
  return state?.version === timestamp ? state : null
}

export function isPresenceState(message: Message): boolean {
  return presenceStateOf(message) !== null
}
