import { sleep } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type * as proto from '../../rpc/generated/mqtt.ts'
import type { Dependencies } from '../dependencies.ts'
import type { TrafficCounters } from './traffic-counters.ts'

/** A client's traffic over the measurement interval, as rates per second. */
export interface BusyClient extends Omit<proto.ClientTraffic, 'clientId'> {
  client: string
}

/** A tenant's traffic on this node, in messages per second. */
export type BusyTenant = proto.TenantTraffic

export interface Busy {
  /** The clients with the highest byte rates. */
  clients: BusyClient[]
  /** The clients with the most dropped messages or the largest buffers. */
  slow: BusyClient[]
  tenants: BusyTenant[]
}

export interface BusyQuery {
  /** The tenant whose clients are measured, or null for all tenants. */
  tenant: TenantId | null
  /** Maximum length of each result list, such as the busiest or the slowest clients. */
  limit: number
  ms: number
}

/** The counters of one connected client that are sampled. Byte and message counts are totals since it connected. */
export interface SampledClient {
  readonly tenant: string
  readonly clientId: string
  readonly readBytes: number
  readonly writtenBytes: number
  readonly lostMessages: number
  readonly heldBytes: number
}

export type SamplingDependencies = Dependencies<'clock' | 'scheduler' | 'traffic'>

interface Sample {
  connection: SampledClient
  read: number
  written: number
  lost: number
}

/**
 * Finds the busiest clients and tenants by sampling their existing counters twice, `ms` apart. It adds no cost to the
 * hot path.
 */
export async function findBusy(
  connections: Iterable<SampledClient>,
  deps: SamplingDependencies,
  { tenant, limit, ms }: BusyQuery,
): Promise<Busy> {
  const beganMs = deps.clock.monotonic()
  const tenants = [...deps.traffic.tenants()].map(([name, traffic]) => ({ name, traffic, ...messagesOf(traffic) }))
  const samples: Sample[] = []
  await deps.scheduler.forEach(tenant ?? '', connections, (connection) => {
    if (tenant !== null && connection.tenant !== tenant) return
    const { readBytes: read, lostMessages: lost, writtenBytes: written } = connection
    samples.push({ connection, read, lost, written })
  })
  await sleep(deps.clock, ms)
  const seconds = (deps.clock.monotonic() - beganMs) / 1_000
  const busy: BusyClient[] = []
  await deps.scheduler.forEach(tenant ?? '', samples, (before) => {
    const client = compare(before, seconds)
    if (client.bytesIn + client.bytesOut + client.waitingBytes + client.lost > 0) busy.push(client)
  })
  return {
    clients: topBy(busy, limit, byBytes),
    slow: topBy(busy.filter(isSlow), limit, bySlowness),
    tenants: topBy(
      tenants
        .filter(({ name }) => tenant === null || name === tenant)
        .map(({ name, traffic, messagesIn, messagesOut }) => {
          const now = messagesOf(traffic)
          return {
            tenant: name,
            connections: traffic.connections,
            messagesIn: (now.messagesIn - messagesIn) / seconds,
            messagesOut: (now.messagesOut - messagesOut) / seconds,
          }
        }),
      limit,
      byMessages,
    ),
  }
}

/** Returns the `limit` items with the highest weight, in descending order. Sorts `items` in place. */
export function topBy<Item>(items: Item[], limit: number, weigh: (item: Item) => number): Item[] {
  return items.sort((a, b) => weigh(b) - weigh(a)).slice(0, limit)
}

export const byBytes = ({ bytesIn, bytesOut }: BusyClient) => bytesIn + bytesOut
export const byMessages = ({ messagesIn, messagesOut }: BusyTenant) => messagesIn + messagesOut
/** Ranks slow clients by dropped messages first, then by buffered bytes. */
export const bySlowness = ({ lost, waitingBytes }: BusyClient) => lost * 1e9 + waitingBytes

/**
 * A client counts as slow if at least this many bytes are buffered for it. A smaller amount is normal, because output
 * is batched over one or two event loop turns.
 */
const WAITING_BYTES_MIN = 16_384

function isSlow({ lost, waitingBytes }: BusyClient): boolean {
  return lost > 0 || waitingBytes >= WAITING_BYTES_MIN
}

function compare({ connection, read, written, lost }: Sample, seconds: number): BusyClient {
  const { tenant, clientId: client, readBytes, lostMessages, writtenBytes } = connection
  return {
    tenant,
    client,
    waitingBytes: connection.heldBytes,
    bytesIn: (readBytes - read) / seconds,
    bytesOut: (writtenBytes - written) / seconds,
    lost: (lostMessages - lost) / seconds,
  }
}

function messagesOf({ received, sent }: TrafficCounters): { messagesIn: number; messagesOut: number } {
  return { messagesIn: received[0]! + received[1]! + received[2]!, messagesOut: sent[0]! + sent[1]! + sent[2]! }
}
