import type { NodeId, TenantId } from '../../domain/ids.ts'
import type { InboxUsageByTenant } from '../../inbox/index.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'
import { bytesCodec, CHANNEL, type MessageChannel, type Peers } from '../../rpc/index.ts'
import type { Quotas } from '../../tenant/index.ts'
import type { QuotaExchange } from '../../tenant/quota/report-sender.ts'
import type { StoredUsage } from '../../tenant/quota/resources.ts'
import { decodeUsageMessage, encodeUsageMessage } from '../../tenant/quota/usage-messages.ts'

/**
 * Tenant usage reports travel on the RPC link that carries Raft heartbeats, so that they do not queue behind message
 * deliveries. With late reports, nodes would miscalculate how much of a tenant's quota each may use.
 */
const QUOTAS: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.quotas,
  name: 'quotas',
  kind: 'raft',
  message: bytesCodec,
}

/** Measures the tenants' data in a feature other than `inbox`. */
export interface UsageMeter {
  /** Returns the tenants whose usage has changed since the last call. */
  changes(): Iterable<TenantId>
  of(tenant: TenantId): Partial<StoredUsage>
  /** Calls `listener` for a change that must be counted before the next periodic report. */
  watch(listener: (tenant: TenantId) => void): void
}

export interface QuotaExchangeOptions extends Omit<QuotaExchange, 'send'> {
  quotas: Quotas
  peers: Peers
  stored: InboxUsageByTenant
  meters: readonly UsageMeter[]
  /** Returns the ranges that store sessions and that this node leads. */
  led: () => readonly RangeDescriptor[]
}

/**
 * Sets up the exchange of each tenant's quota usage between nodes. This node sends its usage to all nodes that serve
 * MQTT clients, and receives that of the other nodes.
 */
export function joinQuotas({ quotas, peers, stored, meters, led, incarnation }: QuotaExchangeOptions): void {
  peers.handleMessages(QUOTAS, {
    received: (from, bytes) => {
      const message = decodeUsageMessage(bytes)
      if (message !== null) quotas.receive(from, message)
    },
  })
  // A message that fails to send is not retried. The receiver notices the gap, and requests a full report.
  const send: QuotaExchange['send'] = (node, message) => peers.send(node as NodeId, QUOTAS, encodeUsageMessage(message))
  stored.watch((isUrgent) => (isUrgent ? quotas.recountSoon() : quotas.tickSoon()))
  for (const meter of meters) meter.watch((tenant) => quotas.storedChanged(tenant))
  quotas.connect(
    { send, incarnation },
    {
      changes: () => [...stored.changes(led().map(({ id }) => id)), ...meters.flatMap((meter) => [...meter.changes()])],
      of: (tenant: TenantId) => {
        const { sessions, bytes, subscriptions, members } = stored.of(tenant)
        const usage: StoredUsage = {
          persistentSessions: sessions,
          persistentSessionBytes: bytes,
          persistentSubscriptions: subscriptions,
          sharedSubscriptions: members,
          streamBytes: 0,
        }
        return Object.assign(usage, ...meters.map((meter) => meter.of(tenant)))
      },
    },
  )
}
