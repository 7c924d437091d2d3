/** The limit and the policy of the queue in which a clean session's messages wait. That queue is in memory. */
import type { TenantSettings } from '../../plugin/index.ts'

/** Its size unless a limit is set, so that one stalled client cannot take the memory budget of a whole process. */
const DEFAULT_BYTES = 64 * 1024 * 1024

export function memoryQueueBytesOf({ queueBytesMax }: TenantSettings): number {
  return queueBytesMax || DEFAULT_BYTES
}

/** Whether the full queue drops messages. It cannot refuse publishers, so otherwise its client is disconnected. */
export function allowsGaps({ queueDropPolicy }: TenantSettings): boolean {
  return queueDropPolicy === 'oldest' || queueDropPolicy === 'newest'
}
