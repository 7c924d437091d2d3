/**
 * The tenant's ceiling while disk space is short (feature gate `space-ceiling`). It is not stored: each insert and each
 * probe carries its node's current value. A queue of any policy then reports its space as one with backpressure does, and
 * the nodes hold or refuse its publishers. The store itself refuses no message for it, and evicts none.
 */
import type { QueueSpace } from '../../contract.ts'
import { type QueueState, storedBytes } from './queue-record.ts'
import { REPORTED_BYTES } from './refusal.ts'

export function reachesCeiling(queue: QueueState, ceilingBytes: number | undefined): boolean {
  return ceilingBytes !== undefined && storedBytes(queue) >= ceilingBytes
}

/** @param own the queue's space within its own limits, as `spaceOf` returns it */
export function spaceBelowCeiling(
  queue: QueueState,
  own: QueueSpace | null,
  ceilingBytes: number | undefined,
): QueueSpace | null {
  if (ceilingBytes === undefined || (own !== null && (own.messages <= 0 || own.bytes <= 0))) return own
  const bytes = ceilingBytes - storedBytes(queue)
  if (bytes >= (own?.bytes ?? REPORTED_BYTES)) return own
  const messages = own?.messages ?? Number.MAX_SAFE_INTEGER
  return { messages, bytes, removed: queue.tail - queue.messages, mayDrain: queue.attached, isCeiling: true }
}
