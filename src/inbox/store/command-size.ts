import type { Message } from '../../model/message.ts'
import { messageOf } from './codec.ts'
import type { Command, RestoreCommand } from './command.ts'

/** Estimated size in bytes of a command in the Raft log, without its key and message. */
const OVERHEAD_BYTES = 64

/**
 * Returns a function that estimates a command's size in the Raft log, for queue and batch limits. If consecutive
 * commands carry the same MQTT message, its bytes count only once. Otherwise one publish to ten thousand session queues
 * could be rejected as too large.
 */
export function commandBytesOf(): (command: Command) => number {
  let last: Message | null = null
  return (command) => {
    const bytes = OVERHEAD_BYTES + command.key.length
    if (command.type === 'restore') return bytes + restoreBytes(command)
    const message = messageOf(command)
    if (message === null || message === last) return bytes
    last = message
    return bytes + message.payload.length + message.properties.length + message.topic.length
  }
}

function restoreBytes({ session, subscriptions, entries }: RestoreCommand): number {
  let bytes = session === null ? 0 : session.user.length + session.receivedPacketIds.length * 3 + OVERHEAD_BYTES
  for (const { filter, position } of subscriptions) bytes += filter.length + 8 + (position?.offsets.length ?? 0) * 8
  for (const { value } of entries) bytes += value.length + 8
  return bytes
}
