import { limitedBytes, limitedMessages, type QueueState } from './queue-record.ts'

/** How full a queue is. The response to a trim reports it, unless the leader runs an earlier release. */
export interface QueueLoad {
  tail: number
  messages: number
  /** The used part of the message limit or of the byte limit, whichever is larger. */
  fill: number
  /** The messages of a group that no member has. A leader of release 0.5.0 omits it. */
  unassigned?: number
}

export function loadOf(queue: QueueState, unassigned = 0): QueueLoad {
  const { tail, messages, bytes, limits } = queue
  const messagesMax = Math.max(1, limits.messagesMax - (limitedMessages(queue) - messages))
  const bytesMax = Math.max(1, limits.bytesMax - (limitedBytes(queue) - bytes))
  return { tail, messages, fill: Math.max(messages / messagesMax, bytes / bytesMax), unassigned }
}
