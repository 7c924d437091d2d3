import type { Clock, Random } from '../../base/time/clock.ts'
import type { HybridClock } from '../../base/time/hlc.ts'
import type { Dist } from '../../dist/index.ts'
import { connectorInbox } from '../../domain/connector-inbox.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import type { EventBus } from '../../events/index.ts'
import type { DeadLetterClient, Inbox, InboxKey } from '../../inbox/index.ts'
import type { Router } from '../../mqtt/index.ts'
import type { Retain } from '../../retain/index.ts'
import type { Connector } from '../contract.ts'

/** The node components that the connectors' message queues depend on. */
export interface QueueParts {
  inbox: Pick<Inbox, 'connectors' | 'fullQueues' | 'open' | 'detach' | 'insert' | 'lease' | 'peek'> & {
    deadLetters: Pick<DeadLetterClient, 'isEnabled' | 'add' | 'ceilingRefusal'>
  }
  dist: Pick<Dist, 'change'>
  retain: Pick<Retain, 'match'>
  router: Pick<Router, 'publish' | 'meter'>
  /**
   * Applies the tenant's limits and rate quotas to a message. It throws INVALID_ARGUMENT if the message breaks a limit,
   * and QUOTA_EXCEEDED if a rate is exceeded.
   */
  publisher: { admit(origin: 'connector', tenant: TenantId, message: Message): void }
  events: Pick<EventBus, 'add' | 'drop'>
  hlc: HybridClock
  clock: Clock
  random: Random
}

export function partitionKey(connector: Connector, partition: number): InboxKey {
  return { tenant: connector.tenant, inbox: connectorInbox(connector, partition, connector.definition.partitions) }
}
