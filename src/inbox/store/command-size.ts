import type { Message } from '../../model/message.ts'
import { type Command, definitionOf } from './tables.ts'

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
    const { bytesOf, messageOf } = definitionOf(command)
    const bytes = OVERHEAD_BYTES + command.key.length + bytesOf(command)
    const message = messageOf(command)
    if (message === null || message === last) return bytes
    last = message
    return bytes + message.payload.length + message.properties.length + message.topic.length
  }
}
