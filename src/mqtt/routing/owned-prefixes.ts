import type { Message } from '../../domain/message.ts'
import type { ReservedPrefix, TopicPrefix } from './rows.ts'

export function ownerOf(prefix: TopicPrefix | null): ReservedPrefix['owner'] {
  return prefix?.kind === 'reserved' ? prefix.owner : undefined
}

/**
 * While a reserved prefix is off, anyone may publish there. This changes the timestamp of such a message if it would
 * otherwise be mistaken for one that the prefix's owner wrote.
 */
export function asOrdinary(prefix: TopicPrefix | null, message: Message): Message {
  return ownerOf(prefix)?.wrote(message) ? { ...message, timestamp: message.timestamp + 1 } : message
}
