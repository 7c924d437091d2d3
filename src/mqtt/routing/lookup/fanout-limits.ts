import { BrokerError } from '../../../base/errors.ts'
import type { TopicEntry } from '../../../dist/index.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { MessageOverQuota, RetainedOverQuota } from '../../../domain/refusals.ts'
import type { TenantSettings } from '../../../plugin/index.ts'
import type { TenantQuotaUsage } from '../../../tenant/index.ts'
import { copiesOf } from '../clean/copies.ts'
import { hasOverlap } from './fanout.ts'

/** Returns an error if the message's fan-out to queues and groups exceeds a tenant limit, and null otherwise. */
export function fanoutExcess(settings: TenantSettings, entry: TopicEntry, payloadBytes: number): BrokerError | null {
  const { queueFanoutMax, queueFanoutBytesMax, groupFanoutMax } = settings
  const queues = queueFanoutMax > 0 || queueFanoutBytesMax > 0 ? countDistinct(entry) : 0
  if (queueFanoutMax > 0 && queues > queueFanoutMax) return excess(queues, 'queues', 'queueFanoutMax', queueFanoutMax)
  if (queueFanoutBytesMax > 0) {
    const bytes = (settings.overlappingSubscriptions === 'copy-each' ? copiesIn(entry) : queues) * payloadBytes
    if (bytes > queueFanoutBytesMax) return excess(bytes, 'queued bytes', 'queueFanoutBytesMax', queueFanoutBytesMax)
  }
  const groups = entry.groups.length
  if (groupFanoutMax > 0 && groups > groupFanoutMax) return excess(groups, 'groups', 'groupFanoutMax', groupFanoutMax)
  return null
}

/** Returns an error if queueing `bytes` more would exceed the tenant's storage quota, and null otherwise. */
export function queueExcess({ tenant, totals }: TenantQuotaUsage, bytes: number): BrokerError | null {
  return totals.persistentSessionBytes.fits(bytes) ? null : queueQuotaError(tenant)
}

export function queueQuotaError(tenant: TenantId): BrokerError {
  return new BrokerError(
    'QUOTA_EXCEEDED',
    `Cannot queue a message: tenant "${tenant}" has reached its session storage quota`,
  )
}

/**
 * A quick check before a message is retained. Returns an error if the tenant is already known to be over a quota for
 * retained messages, and otherwise null. The exact check happens later, when the write is applied to storage.
 */
export function retainExcess({ tenant, totals }: TenantQuotaUsage, bytes: number): BrokerError | null {
  if (totals.retainTopics.fits() && totals.retainBytes.fits(bytes)) return null
  return new RetainedOverQuota(`Cannot retain a message: tenant "${tenant}" has reached its retained message quota`)
}

function countDistinct({ inboxes, unlisted, connectors }: TopicEntry): number {
  return inboxes.length + (unlisted?.count(0) ?? 0) + connectors.length
}

/** A broadcast counts one copy for each session. */
function copiesIn(entry: TopicEntry): number {
  let count = countDistinct(entry)
  for (const inbox of entry.inboxes) if (hasOverlap(inbox)) count += copiesOf(inbox.subscriptions).length - 1
  return count
}

function excess(count: number, what: string, name: string, max: number): BrokerError {
  return new MessageOverQuota(
    `Cannot queue a message: fan-out to ${count} ${what} exceeds the tenant setting ${name} (${max})`,
  )
}
