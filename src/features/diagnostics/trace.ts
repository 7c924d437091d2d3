import type { TenantId } from '../../domain/ids.ts'
import { topicMatches } from '../../domain/topic.ts'
import type { BrokerEvent, EventPlugin } from '../../plugin/index.ts'
import type { Charge } from '../../rpc/access/caller-memory.ts'
import type { TraceDefinition, TraceEvent } from '../../rpc/generated/diagnostics.ts'

/** Selects the events to trace. An event must match every field that is not null. */
export type TraceFilter = Omit<TraceDefinition, 'id' | 'until'>

export interface TracedEvent extends Omit<BrokerEvent, 'tenant'> {
  /**
   * The trace event's sequence number on the node that recorded it. Numbering starts from the current time, so that it
   * also increases across a restart.
   */
  sequence: number
}

const EVENTS_MAX = 5_000
const BYTES_MAX = 2 * 1024 * 1024
/**
 * A diagnostic trace can select clients by their IP address. It records the events of at most this many such clients.
 */
export const CLIENTS_MAX = 1_000
/** Estimated memory in bytes per trace event, excluding its strings. */
const EVENT_BYTES = 200

interface TraceOptions {
  beganMs?: number
  /** If the filter selects an IP address, the clients that are already connected from it. */
  clients?: readonly string[]
  /** Is charged for the events. If it refuses one, the buffer counts as full. */
  charge?: Pick<Charge, 'tryAdd'> | null
}

/**
 * Records a diagnostic trace on one node: it keeps the most recent events that match the trace's filter in a bounded
 * buffer.
 */
export class Trace implements EventPlugin {
  readonly name = 'trace'
  readonly types = null
  readonly #tenant: TenantId
  readonly #filter: TraceFilter
  readonly #clients: Set<string>
  #events: TracedEvent[] = []
  #bytes = 0
  readonly #charge: Pick<Charge, 'tryAdd'> | null
  readonly #beganMs: number
  #sequence: number

  /**
   * Starts recording the events on this node that match a diagnostic trace's filter.
   */
  constructor(tenant: TenantId, filter: TraceFilter, { beganMs = 0, clients = [], charge = null }: TraceOptions = {}) {
    this.#charge = charge
    this.#beganMs = beganMs
    this.#sequence = beganMs
    this.#tenant = tenant
    this.#filter = filter
    this.#clients = new Set(clients)
  }

  report({ tenant, ...event }: BrokerEvent): void {
    // A client that has not logged in belongs to the tenant that it claims, as in the recent events.
    if ((tenant || event.detail.claimedTenant) !== this.#tenant || !this.#matches(event)) return
    this.#events.push({ sequence: ++this.#sequence, ...event })
    const bytes = bytesOf(event)
    const isCharged = this.#charge?.tryAdd(bytes) !== false
    if (isCharged) this.#bytes += bytes
    // When the trace buffer is full, drop its older half, because shifting the array for every event would cost more
    // than recording it.
    if (isCharged && this.#events.length <= EVENTS_MAX && this.#bytes <= BYTES_MAX) return
    this.#events = this.#events.slice(Math.ceil(this.#events.length / 2))
    const keptBytes = this.#events.reduce((sum, each) => sum + bytesOf(each), 0)
    if (this.#charge?.tryAdd(keptBytes - this.#bytes) !== false) this.#bytes = keptBytes
  }

  /** Returns the events after sequence number `after`. `lost` counts those that were evicted before they were read. */
  read(after: number, limit: number): { events: TracedEvent[]; lost: number } {
    const first = this.#events.find(({ sequence }) => sequence > after)
    if (first === undefined) return { events: [], lost: 0 }
    const from = this.#events.indexOf(first)
    return { events: this.#events.slice(from, from + limit), lost: first.sequence - Math.max(after, this.#beganMs) - 1 }
  }

  #matches({ clientId, detail }: Omit<BrokerEvent, 'tenant'>): boolean {
    const { client, topic, address } = this.#filter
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

/** Estimates the memory size of a trace event, in bytes. */
export function bytesOf({ clientId, detail }: Pick<BrokerEvent, 'clientId' | 'detail'>): number {
  let bytes = EVENT_BYTES + clientId.length
  for (const value of Object.values(detail)) bytes += typeof value === 'string' ? value.length : 8
  return bytes
}

export function toTraceEvent({ detail, ...event }: TracedEvent): TraceEvent {
  const fields = Object.entries(detail).map(([name, value]) => ({
    name,
    text: typeof value === 'string' ? value : null,
    number: typeof value === 'number' ? value : null,
    flag: typeof value === 'boolean' ? value : null,
  }))
  return { ...event, detail: fields }
}

/**
 * Converts a trace event from protobuf. A detail field without a value is skipped: it comes from a newer release, and
 * has a value type that this release does not know.
 */
export function fromTraceEvent({ type, detail, ...event }: TraceEvent): TracedEvent {
  const fields = detail.flatMap(({ name, text, number, flag }) => {
    const value = text ?? number ?? flag
    return value === null ? [] : [[name, value] as const]
  })
  return { type: type as TracedEvent['type'], ...event, detail: Object.fromEntries(fields) }
}
