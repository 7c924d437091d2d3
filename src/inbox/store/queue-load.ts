import { type QueueState, storedBytes, storedMessages } from './records.ts'

/** How full a queue is. The response to a trim reports it, unless the leader runs an earlier release. */
export interface QueueLoad {
  tail: number
  messages: number
  /** The used part of the message limit or of the byte limit, whichever is larger. Dead letters reduce both limits. */
  fill: number
  /** True if another member of an unordered group could take a message now. */
  hasSpareMember: boolean
}

export function loadOf(queue: QueueState, hasSpareMember = false): QueueLoad {
  const { tail, messages, bytes, limits } = queue
  const messagesMax = Math.max(1, limits.messagesMax - (storedMessages(queue) - messages))
  const bytesMax = Math.max(1, limits.bytesMax - (storedBytes(queue) - bytes))
  return { tail, messages, fill: Math.max(messages / messagesMax, bytes / bytesMax), hasSpareMember }
}
