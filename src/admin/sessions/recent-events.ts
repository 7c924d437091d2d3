import type { Clock } from '../../base/clock.ts'
import { EVENTS, type EventBus, type EventType } from '../../events/index.ts'
import type { BrokerEvent } from '../../plugin/index.ts'
import type { ListRecentEventsRequest } from '../../rpc/generated/diagnostics.ts'
import { bytesOf, type TracedEvent } from './trace.ts'

export interface RecentEvent extends TracedEvent {
  /** Empty if the client did not authenticate. The tenant that it claimed is then in `detail`. */
  tenant: string
}

/** When either limit is exceeded, events are evicted until half of both is free. */
const EVENTS_MAX = 10_000
const BYTES_MAX = 8 * 1024 * 1024
/** The events of one client that survive an eviction, so that a flapping client does not displace the others. */
const CLIENT_EVENTS_MAX = 50
/** A response ends once its events reach this size. */
const PAGE_BYTES = 1024 * 1024
/** How long routine events are recorded after the last read, in ms. */
const WATCH_MS = 600_000

/** The events that are always recorded. Most are built for the log anyway. */
const NOTABLE: readonly EventType[] = [
  ...(Object.keys(EVENTS) as EventType[]).filter((type) => EVENTS[type].level !== 'debug'),
  'client.disconnected',
  'will.published',
]
/** The events that are recorded only while they are being read, because building them would slow down every CONNECT. */
const ROUTINE: readonly EventType[] = [
  'client.connected',
  'client.authenticated-again',
  'session.stopped',
  'subscribe.acknowledged',
  'unsubscribe.acknowledged',
  'settings.changed',
]
export const RECENT_EVENT_TYPES = [...NOTABLE, ...ROUTINE].sort()

/** True for a failure, a refusal, or a disconnect that the client did not request. */
export function isProblem({ type, detail }: Pick<BrokerEvent, 'type' | 'detail'>): boolean {
  // A newer node may report a type that this version does not know.
  return type === 'client.disconnected' ? detail.initiator !== 'client' : EVENTS[type]?.level !== 'debug'
}

/** The tenant that an event is shown to. */
export function tenantOfEvent({ tenant, detail }: Pick<RecentEvent, 'tenant' | 'detail'>): string {
  return tenant || String(detail.claimedTenant ?? '')
}

/** Keeps this node's latest events in memory. Events about single messages are left to traces. */
export class RecentEvents {
  readonly #bus: EventBus
  readonly #clock: Clock
  #events: RecentEvent[] = []
  #bytes = 0
  /** Starts from the current time in µs, so that it also increases across a restart. */
  #sequence: number
  #watchedUntilMs = 0
  #endWatch: (() => void) | null = null

  constructor(bus: EventBus, clock: Clock) {
    this.#bus = bus
    this.#clock = clock
    this.#sequence = Math.floor(clock.now()) * 1_000
    bus.add({ name: 'recent-events', types: NOTABLE, report: (event) => this.#record(event) })
  }

  /**
   * Returns matching events, newest first.
   * @param before returns only events with a lower sequence number
   */
  read(query: Omit<ListRecentEventsRequest, 'before'>, before: number): { events: RecentEvent[]; more: boolean } {
    this.#watch()
    const matches = matcherOf(query)
    const events: RecentEvent[] = []
    let bytes = 0
    for (const event of this.#events.toReversed()) {
      if (event.sequence >= before || !matches(event)) continue
      if (events.length === query.limit || bytes >= PAGE_BYTES) return { events, more: true }
      events.push(event)
      bytes += bytesOf(event)
    }
    return { events, more: false }
  }

  #watch(): void {
    this.#watchedUntilMs = this.#clock.monotonic() + WATCH_MS
    this.#endWatch ??= this.#bus.add({
      name: 'recent-events',
      types: ROUTINE,
      report: (event) => this.#recordRoutine(event),
    })
  }

  #recordRoutine(event: BrokerEvent): void {
    if (this.#clock.monotonic() > this.#watchedUntilMs) {
      this.#endWatch?.()
      this.#endWatch = null
    }
    // The end of a clean session only repeats its `client.disconnected`.
    else if (event.detail.reason !== 'disconnected') this.#record(event)
  }

  #record({ type, tenant, clientId, timeMs, reasonCode, detail }: BrokerEvent): void {
    const event = { sequence: ++this.#sequence, type, tenant, clientId, timeMs: Math.floor(timeMs), reasonCode, detail }
    this.#events.push(event)
    this.#bytes += bytesOf(event)
    if (this.#events.length > EVENTS_MAX || this.#bytes > BYTES_MAX) this.#evict()
  }

  /**
   * Keeps an equal share of each tenant's newest events, measured in bytes. Unauthenticated clients count as one
   * tenant, because they can claim any.
   */
  #evict(): void {
    const tenants = new Map<string, { bytes: number; clients: Map<string, number> }>()
    const candidates: { event: RecentEvent; bytes: number; newerBytes: number }[] = []
    for (const event of this.#events.reverse()) {
      let usage = tenants.get(event.tenant)
      if (usage === undefined) tenants.set(event.tenant, (usage = { bytes: 0, clients: new Map() }))
      const count = usage.clients.get(event.clientId) ?? 0
      if (count === CLIENT_EVENTS_MAX) continue
      usage.clients.set(event.clientId, count + 1)
      const bytes = bytesOf(event)
      candidates.push({ event, bytes, newerBytes: usage.bytes })
      usage.bytes += bytes
    }
    this.#events = []
    this.#bytes = 0
    for (const { event, bytes } of candidates.sort((a, b) => a.newerBytes - b.newerBytes)) {
      if (this.#events.length >= EVENTS_MAX / 2 || this.#bytes >= BYTES_MAX / 2) break
      this.#events.push(event)
      this.#bytes += bytes
    }
    this.#events.sort((a, b) => a.sequence - b.sequence)
  }
}

function matcherOf(query: Omit<ListRecentEventsRequest, 'before'>): (event: RecentEvent) => boolean {
  const { tenant, clientId, type, problemsOnly } = query
  const text = query.text.toLowerCase()
  const contains = (value: unknown) => typeof value === 'string' && value.toLowerCase().includes(text)
  return (event) =>
    (tenant === null || tenantOfEvent(event) === tenant) &&
    (clientId === null || event.clientId === clientId) &&
    (type === null || event.type === type) &&
    (!problemsOnly || isProblem(event)) &&
    (text === '' || contains(event.clientId) || Object.values(event.detail).some(contains))
}
