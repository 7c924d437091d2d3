import type { VNode } from 'preact'
import type { Result } from '../../api/index.ts'
import { formatBytes, formatCount, formatDuration, UNKNOWN } from '../../format.ts'
import { Meter } from '../../ui/index.ts'

export type Queue = Result<'GET /tenants/{tenant}/queues'>['queues'][number]

/** The parts of a request that name a queue. */
export interface QueueKey {
  params: { tenant: string; queue: string }
  query: { kind: Queue['kind'] | undefined }
}

/** Shows how full a queue is, and names the limit that it will reach first. */
export function Fill({
  queue: { stored, fill, messages, deadLetters, messagesMax, bytesMax },
}: {
  queue: Queue
}): VNode {
  if (fill === null) return <span class="muted">{stored ? 'No limit' : 'Not stored'}</span>
  const isByBytes = messagesMax === null || (bytesMax !== null && fill > (messages + deadLetters) / messagesMax)
  const limit = isByBytes ? formatBytes(bytesMax) : formatCount(messagesMax)
  return (
    <>
      <span class="nowrap">{`${Math.round(fill * 100)}% of ${limit}`}</span>
      <Meter label="Used share of the limit" value={fill} max={1} />
    </>
  )
}

export function formatSize({ bytes, deadLetterBytes }: Queue): string {
  return formatBytes(bytes === null ? null : bytes + deadLetterBytes!)
}

export function formatOldest({ messages, oldestAgeSeconds }: Queue): string {
  return messages === 0 || oldestAgeSeconds === null ? UNKNOWN : formatDuration(oldestAgeSeconds * 1_000)
}

export function formatExpiry({ offlineSeconds, expiresInSeconds }: Queue): string {
  if (offlineSeconds === null) return UNKNOWN
  return expiresInSeconds === null ? 'Never' : `in ${formatDuration(expiresInSeconds * 1_000)}`
}
