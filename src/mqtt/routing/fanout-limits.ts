import { BrokerError } from '../../base/errors.ts'
import type { TopicEntry } from '../../dist/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import type { TenantUse } from '../../tenant/index.ts'

/** Why a message of so many bytes may not go to all queues and groups that match; null where it may. */
export function fanoutExcess(settings: TenantSettings, entry: TopicEntry, payloadBytes: number): BrokerError | null {
  const { queueFanoutMax, queueFanoutBytesMax, groupFanoutMax } = settings
  const queues = entry.inboxes.length
  if (queueFanoutMax > 0 && queues > queueFanoutMax) return excess(queues, 'queues', 'queueFanoutMax', queueFanoutMax)
  if (queueFanoutBytesMax > 0 && queues * payloadBytes > queueFanoutBytesMax) {
    return excess(queues * payloadBytes, 'bytes of queues', 'queueFanoutBytesMax', queueFanoutBytesMax)
  }
  const groups = entry.groups.length
  if (groupFanoutMax > 0 && groups > groupFanoutMax) return excess(groups, 'groups', 'groupFanoutMax', groupFanoutMax)
  return null
}

/** Why so many bytes more may not wait in queues of the tenant; null where they may. */
export function queueExcess({ tenant, totals }: TenantUse, bytes: number): BrokerError | null {
  if (totals.persistentSessionBytes.fits(bytes)) return null
  return new BrokerError(
    'QUOTA_EXCEEDED',
    `Cannot queue a message: the sessions of tenant "${tenant}" hold all they may`,
  )
}

/** Why a message may not be retained; null where its range decides, which knows what is there. */
export function retainExcess({ tenant, totals }: TenantUse, bytes: number): BrokerError | null {
  if (totals.retainTopics.fits() && totals.retainBytes.fits(bytes)) return null
  return new BrokerError('QUOTA_EXCEEDED', `Cannot retain a message: tenant "${tenant}" may retain no more`)
}

function excess(count: number, what: string, name: string, max: number): BrokerError {
  return new BrokerError('QUOTA_EXCEEDED', `Cannot queue a message: it is for ${count} ${what}, and ${name} is ${max}`)
}
