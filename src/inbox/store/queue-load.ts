import type { QueueState } from './records.ts'

/** How full a queue is. The response to a trim reports it, unless the leader runs an earlier release. */
export interface QueueLoad {
  tail: number
  messages: number
  /** The used part of the message limit or of the byte limit, whichever is larger. */
  fill: number
  /** True if another member of an unordered group could take a message now. */
  hasSpareMember: boolean
}

export function loadOf({ tail, messages, bytes, limits }: QueueState, hasSpareMember = false): QueueLoad {
  return { tail, messages, fill: Math.max(messages / limits.messagesMax, bytes / limits.bytesMax), hasSpareMember }
}
