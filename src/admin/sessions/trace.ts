import type { TenantId } from '../../base/ids.ts'
import { topicMatches } from '../../base/topic.ts'
import type { BrokerEvent, EventPlugin } from '../../plugin/index.ts'

/** Whom or what to follow: what is given must all hold. */
export interface TraceWish {
  client: string | null
  /** A topic filter: events of topics that match it. */
  topic: string | null
  /** Events of clients that are, or were since it began, connected from there. */
  address: string | null
}

export interface TracedEvent extends Omit<BrokerEvent, 'tenant'> {
  /** Rises by one with each event of a node; begins anew, and higher, where a node does. */
  sequence: number
}

const EVENTS_MAX = 5_000
const BYTES_MAX = 2 * 1024 * 1024
/** Clients of an address that are followed. */
export const CLIENTS_MAX = 1_000
/** What an event takes beside its texts. */
const EVENT_BYTES = 200

/** What one node hears of whom a trace follows: the last events, in bounded memory. */
export class Trace implements EventPlugin {
  readonly name = 'trace'
  readonly types = null
  readonly #tenant: TenantId
  readonly #wish: TraceWish
  readonly #clients: Set<string>
  #events: TracedEvent[] = []
  #bytes = 0
  readonly #beganMs: number
  #sequence: number

  /** @param clients that are connected from the address */
  constructor(tenant: TenantId, wish: TraceWish, { beganMs = 0, clients = [] as readonly string[] } = {}) {
    this.#beganMs = beganMs
    this.#sequence = beganMs
    this.#tenant = tenant
    this.#wish = wish
    this.#clients = new Set(clients)
  }

  report({ tenant, ...event }: BrokerEvent): void {
    if (tenant !== this.#tenant || !this.#isFollowed(event)) return
    this.#events.push({ sequence: ++this.#sequence, ...event })
    this.#bytes += bytesOf(event)
    // By halves: a shift for each would cost more than the event.
    if (this.#events.length <= EVENTS_MAX && this.#bytes <= BYTES_MAX) return
    this.#events = this.#events.slice(Math.ceil(this.#events.length / 2))
    this.#bytes = this.#events.reduce((sum, each) => sum + bytesOf(each), 0)
  }

  /** `lost`: events behind `after` that gave way before anybody read them. */
  read(after: number, limit: number): { events: TracedEvent[]; lost: number } {
    const first = this.#events.find(({ sequence }) => sequence > after)
    if (first === undefined) return { events: [], lost: 0 }
    const from = this.#events.indexOf(first)
    return { events: this.#events.slice(from, from + limit), lost: first.sequence - Math.max(after, this.#beganMs) - 1 }
  }

  #isFollowed({ clientId, detail }: Omit<BrokerEvent, 'tenant'>): boolean {
    const { client, topic, address } = this.#wish
    if (client !== null && clientId !== client) return false
    if (address !== null) {
      if (detail.address === address && this.#clients.size < CLIENTS_MAX) this.#clients.add(clientId)
      if (!this.#clients.has(clientId)) return false
    }
    if (topic === null) return true
    if (typeof detail.topic === 'string') return detail.topic !== '' && topicMatches(topic, detail.topic)
    return detail.filter === topic
  }
}

function bytesOf({ clientId, detail }: Pick<BrokerEvent, 'clientId' | 'detail'>): number {
  let bytes = EVENT_BYTES + clientId.length
  for (const value of Object.values(detail)) bytes += typeof value === 'string' ? value.length : 8
  return bytes
}
