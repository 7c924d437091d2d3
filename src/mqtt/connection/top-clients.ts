import type { TenantId } from '../../base/ids.ts'
import type { Connection } from './connection.ts'
import type { FrontEnd } from './context.ts'
import type { Traffic } from './traffic-counters.ts'

/** One client over some time; bytes and messages a second. */
export interface BusyClient {
  tenant: string
  client: string
  bytesIn: number
  bytesOut: number
  /** That the client has not taken, now. */
  waitingBytes: number
  /** Messages that were given up for it. */
  lost: number
}

/** All clients of a tenant on this node; a second. */
export interface BusyTenant {
  tenant: string
  connections: number
  messagesIn: number
  messagesOut: number
}

export interface Busy {
  /** With the most bytes. */
  clients: BusyClient[]
  /** Those that lose messages, or that the most bytes wait for. */
  slow: BusyClient[]
  tenants: BusyTenant[]
}

export interface BusyQuery {
  /** Null: of all. */
  tenant: TenantId | null
  /** Of each kind. */
  limit: number
  ms: number
}

interface Noted {
  connection: Connection
  read: number
  written: number
  lost: number
}

/** Connections that are looked at in one go: about 1 ms. */
const SLICE = 16_384

/** Who is busy: what connections and tenants have counted, looked at twice. Nothing is counted for this alone. */
export async function findBusy(front: FrontEnd, { tenant, limit, ms }: BusyQuery): Promise<Busy> {
  const beganMs = front.clock.monotonic()
  const tenants = [...front.traffic.tenants()].map(([name, traffic]) => ({ name, traffic, ...messagesOf(traffic) }))
  const noted: Noted[] = []
  for (const { connection } of front.registry.all()) {
    if (tenant !== null && connection.tenant !== tenant) continue
    const { readBytes: read, lostMessages: lost, output } = connection
    noted.push({ connection, read, lost, written: output.writtenBytes })
    if (noted.length % SLICE === 0) await new Promise<void>((resolve) => front.defer(resolve))
  }
  await new Promise<void>((resolve) => front.clock.after(ms, resolve))
  const seconds = (front.clock.monotonic() - beganMs) / 1_000
  const busy: BusyClient[] = []
  for (const [index, before] of noted.entries()) {
    const client = compare(before, seconds)
    if (client.bytesIn + client.bytesOut + client.waitingBytes + client.lost > 0) busy.push(client)
    if (index % SLICE === SLICE - 1) await new Promise<void>((resolve) => front.defer(resolve))
  }
  return {
    clients: most(busy, limit, byBytes),
    slow: most(busy.filter(isSlow), limit, bySlowness),
    tenants: most(
      tenants
        .filter(({ name }) => tenant === null || name === tenant)
        .map(({ name, traffic, messagesIn, messagesOut }) => {
          const now = messagesOf(traffic)
          return {
            ...{ tenant: name, connections: traffic.connections },
            messagesIn: (now.messagesIn - messagesIn) / seconds,
            messagesOut: (now.messagesOut - messagesOut) / seconds,
          }
        }),
      limit,
      byMessages,
    ),
  }
}

/** The first `limit` by what `weigh` gives, the heaviest first. */
export function most<Item>(items: Item[], limit: number, weigh: (item: Item) => number): Item[] {
  return items.sort((a, b) => weigh(b) - weigh(a)).slice(0, limit)
}

export const byBytes = ({ bytesIn, bytesOut }: BusyClient) => bytesIn + bytesOut
export const byMessages = ({ messagesIn, messagesOut }: BusyTenant) => messagesIn + messagesOut
/** What is lost counts for more than what waits. */
export const bySlowness = ({ lost, waitingBytes }: BusyClient) => lost * 1e9 + waitingBytes

/** What waits for less than a turn or two is no sign of it. */
const WAITING_BYTES_MIN = 16_384

function isSlow({ lost, waitingBytes }: BusyClient): boolean {
  return lost > 0 || waitingBytes >= WAITING_BYTES_MIN
}

function compare({ connection, read, written, lost }: Noted, seconds: number): BusyClient {
  const { tenant, clientId: client, readBytes, lostMessages, output } = connection
  return {
    ...{ tenant, client, waitingBytes: connection.heldBytes },
    bytesIn: (readBytes - read) / seconds,
    bytesOut: (output.writtenBytes - written) / seconds,
    lost: (lostMessages - lost) / seconds,
  }
}

function messagesOf({ received, sent }: Traffic): { messagesIn: number; messagesOut: number } {
  return { messagesIn: received[0]! + received[1]! + received[2]!, messagesOut: sent[0]! + sent[1]! + sent[2]! }
}
