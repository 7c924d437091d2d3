import type { NodeId, TenantId } from '../../base/ids.ts'
import type { InboxUsageByTenant } from '../../inbox/index.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'
import { bytesCodec, CHANNEL, type MessageChannel, type Peers } from '../../rpc/index.ts'
import type { QuotaReport, Quotas } from '../../tenant/index.ts'
import type { StoredUsage } from '../../tenant/quota/resources.ts'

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

/** Maximum tenants per usage report message, which usually keeps it under 64 KiB. */
const TENANTS_MAX = 250

/** Measures the tenants' data in a service other than `inbox`. */
export interface UsageMeter {
  /** Returns the tenants whose usage has changed since the last call. */
  changes(): Iterable<TenantId>
  of(tenant: TenantId): Partial<StoredUsage>
  /** Calls `listener` for a change that must be counted before the next periodic report. */
  watch(listener: (tenant: TenantId) => void): void
}

export interface QuotaExchangeOptions {
  quotas: Quotas
  peers: Peers
  stored: InboxUsageByTenant
  meters: readonly UsageMeter[]
  /** Returns the ranges that store sessions and that this node leads. */
  led: () => readonly RangeDescriptor[]
  /** Returns the other nodes that currently have the `mqtt` role. */
  others: () => Iterable<string>
}

/**
 * Sets up the exchange of each tenant's quota usage between nodes. This node sends its usage to all nodes that serve
 * MQTT clients, and receives that of the other nodes.
 */
export function joinQuotas({ quotas, peers, stored, meters, led, others }: QuotaExchangeOptions): void {
  peers.handleMessages(QUOTAS, {
    received: (from, bytes) => {
      const message = decodeUsageMessage(bytes)
      if (message !== null) quotas.receiveReport(from, message.report, message.whole)
    },
  })
  const send = (report: QuotaReport, whole: boolean) => {
    const messages = encodeUsageMessages(report, whole)
    // A tenant usage report that fails to send is not retried, because the next report follows within a second.
    for (const node of others()) for (const message of messages) peers.send(node as NodeId, QUOTAS, message)
  }
  for (const meter of meters) meter.watch((tenant) => quotas.storedChanged(tenant))
  quotas.connect(
    { send },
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

interface UsageMessage {
  /**
   * True if this message replaces the sender's previous usage report. If false, it only updates the tenants that it
   * lists.
   */
  whole: boolean
  report: QuotaReport
}

/**
 * Encodes a report of the tenants' quota usage, split into several messages if it lists many tenants. The receiver
 * merges each later message into the first.
 */
export function encodeUsageMessages(report: QuotaReport, whole: boolean): Uint8Array[] {
  const tenants = Object.entries(report)
  const messages: Uint8Array[] = []
  for (let from = 0; from === 0 || from < tenants.length; from += TENANTS_MAX) {
    const part = Object.fromEntries(tenants.slice(from, from + TENANTS_MAX))
    const message: UsageMessage = { whole: whole && from === 0, report: part }
    messages.push(Buffer.from(JSON.stringify(message)))
  }
  return messages
}

/** Decodes a tenant usage message from another node. Returns null if it is malformed. */
export function decodeUsageMessage(bytes: Uint8Array): UsageMessage | null {
  try {
    const { whole, report } = JSON.parse(Buffer.from(bytes).toString()) as UsageMessage
    const isValid = Object.values(report).every((lines) => Object.values(lines).every(Number.isFinite))
    return typeof whole === 'boolean' && isValid ? { whole, report } : null
  } catch {
    return null
  }
}
