import { heapCapacity } from '../../base/collections/capacity.ts'
import type { Clock } from '../../base/time/clock.ts'
import { EVENTS, type EventBus, type EventType } from '../../events/index.ts'
import type { BrokerEvent } from '../../plugin/index.ts'
import { maskTokens } from '../../rpc/access/token-masking.ts'
import type { ListRecentEventsRequest } from '../../rpc/generated/diagnostics.ts'
import { bytesOf, type TracedEvent } from '../diagnostics/trace.ts'

export interface RecentEvent extends TracedEvent {
  /**
   * The tenant that the event belongs to. Empty for a client that did not authenticate; the tenant that such a client
   * claimed is in `detail`.
   */
  tenant: string
}

/**
 * Limits on the number and total size of the recorded events. When either is exceeded, events are evicted until both
 * are at half their limit.
 */
const EVENTS_MAX = 10_000
const BYTES_MAX = 8 * 1024 * 1024
/**
 * When the event history is full and must shrink, each client keeps at most this many events. A client that reconnects
 * constantly therefore cannot displace the events of others.
 */
const CLIENT_EVENTS_MAX = 50
/**
 * The most client-requested disconnects, and the most unwatched ends of sessions, that are recorded per tenant and
 * second. Recording all of them would make short connections slower (benchmark: `connect`), and would push other events
 * out of the history within seconds.
 */
const REQUESTED_DISCONNECTS_MAX = 100
/** Maximum bytes of events in one response. Further events are left for the next page. */
const PAGE_BYTES = 1024 * 1024
/** Routine events, such as connects, are recorded for this many ms after an operator last read the recent events. */
const WATCH_MS = 600_000

/**
 * The event types that are always recorded. That costs little, because most of these events are created for the log
 * anyway.
 */
const NOTABLE = [
  ...(Object.keys(EVENTS) as EventType[]).filter((type): type is LoggedType => EVENTS[type].level !== 'debug'),
  'client.disconnected',
  'session.stopped',
  'will.published',
  'handshake.failed',
  'node.changed',
] as const
type LoggedType = { [Type in EventType]: (typeof EVENTS)[Type]['level'] extends 'debug' ? never : Type }[EventType]
/**
 * Routine events, which are recorded only while an operator is reading the recent events. Creating them all the time
 * would slow down every CONNECT.
 */
const ROUTINE = [
  'client.connected',
  'client.authenticated-again',
  'subscribe.acknowledged',
  'unsubscribe.acknowledged',
  'settings.changed',
] as const
export const RECENT_EVENT_TYPES = [...NOTABLE, ...ROUTINE, 'message.dropped' as const].sort()

/** True for a failure, a refusal, or a disconnect that the client did not request. */
export function isProblem({ type, detail }: Pick<BrokerEvent, 'type' | 'detail'>): boolean {
  if (type === 'handshake.failed') return true
  if (type === 'node.changed') return detail.reason === 'unreachable' || detail.reason === 'cut-off'
  // `EVENTS[type]` may be undefined, because a newer node may report an event type that this release does not know.
  return type === 'client.disconnected' ? detail.initiator !== 'client' : EVENTS[type]?.level !== 'debug'
}

/**
 * Returns the tenant that may see an event. For an unauthenticated client, that is the tenant that the client claimed.
 */
export function tenantOfEvent({ tenant, detail }: Pick<RecentEvent, 'tenant' | 'detail'>): string {
  return tenant || String(detail.claimedTenant ?? '')
}

/**
 * Keeps this node's latest broker events in memory. Events about individual MQTT messages are not kept; operators use a
 * trace to see those. A query for `message.dropped` gets one event for each client and reason, with the total.
 */
export class RecentEvents {
  readonly #bus: EventBus
  readonly #clock: Clock
  #events: RecentEvent[] = []
  #bytes = 0
  readonly #bytesMax = heapCapacity(BYTES_MAX)
  /**
   * The sequence number of the last recorded event. It starts at the current time in µs, so that numbers keep
   * increasing across a restart.
   */
  #sequence: number
  /** The number of such events in the current second, by type and tenant. */
  #requested = { second: 0, counts: new Map<string, number>() }
  #watchedUntilMs = 0
  #endWatch: (() => void) | null = null

  constructor(bus: EventBus, clock: Clock) {
    this.#bus = bus
    this.#clock = clock
    this.#sequence = Math.floor(clock.now()) * 1_000
    bus.add({ name: 'recent-events', types: NOTABLE, report: (event) => this.#recordNotable(event) })
  }

  /**
   * Returns matching events, newest first.
   * @param before returns only events with a lower sequence number
   */
  read(query: Omit<ListRecentEventsRequest, 'before'>, before: number): { events: RecentEvent[]; more: boolean } {
    const isRoutine =
      query.type === 'session.stopped' ? query.clientId === null : ROUTINE.some((type) => type === query.type)
    if (!query.problemsOnly && (query.type === null || isRoutine)) this.#watch()
    const matches = matcherOf(query)
    const events: RecentEvent[] = []
    let bytes = 0
    for (const event of (query.type === 'message.dropped' ? this.#dropTotals(query) : this.#events).toReversed()) {
      if (event.sequence >= before || !matches(event)) continue
      if (events.length === query.limit || bytes >= PAGE_BYTES) return { events, more: true }
      events.push(event)
      bytes += bytesOf(event)
    }
    return { events, more: false }
  }

  /** Drops the events of a deleted tenant. */
  forget(tenant: string): void {
    this.#bus.clientDrops.forget(tenant)
    for (const event of this.#events) if (tenantOfEvent(event) === tenant) this.#bytes -= bytesOf(event)
    this.#events = this.#events.filter((event) => tenantOfEvent(event) !== tenant)
  }

  #dropTotals(query: Pick<ListRecentEventsRequest, 'tenant' | 'clientId'>): RecentEvent[] {
    return this.#bus.clientDrops.list(query.tenant, query.clientId).map(({ clientId, reason, count, ...latest }) => {
      return {
        type: 'message.dropped',
        clientId: maskTokens(clientId),
        reasonCode: 0,
        detail: { reason, count },
        ...latest,
      }
    })
  }

  #watch(): void {
    this.#watchedUntilMs = this.#clock.monotonic() + WATCH_MS
    this.#endWatch ??= this.#bus.add({
      name: 'recent-events',
      types: ROUTINE,
      report: (event) => this.#recordRoutine(event),
    })
  }

  #recordNotable(event: BrokerEvent): void {
    if (event.type === 'session.stopped') {
      if (this.#clock.monotonic() < this.#watchedUntilMs) return this.#record(event)
      // `client.disconnected` already shows the end of a clean session. Without a subscription, no message is missed.
      if (!event.detail.subscriptions) return
    }
    if (event.type === 'session.stopped' || (event.type === 'client.disconnected' && !isProblem(event))) {
      const key = event.type === 'session.stopped' ? `\0${event.tenant}` : event.tenant
      const second = Math.floor(event.timeMs / 1_000)
      if (second !== this.#requested.second) this.#requested = { second, counts: new Map() }
      const count = this.#requested.counts.get(key) ?? 0
      if (count === REQUESTED_DISCONNECTS_MAX) return
      this.#requested.counts.set(key, count + 1)
    }
    this.#record(event)
  }

  #recordRoutine(event: BrokerEvent): void {
    if (this.#clock.monotonic() > this.#watchedUntilMs) {
      this.#endWatch?.()
      this.#endWatch = null
    } else this.#record(event)
  }

  #record({ type, tenant, clientId, timeMs, reasonCode, detail }: BrokerEvent): void {
    const event = { sequence: ++this.#sequence, type, tenant, clientId, timeMs: Math.floor(timeMs), reasonCode, detail }
    this.#events.push(event)
    this.#bytes += bytesOf(event)
    if (this.#events.length > EVENTS_MAX || this.#bytes > this.#bytesMax) this.#evict()
  }

  /**
   * Frees space in the event history by evicting old events. Each tenant may keep the same number of bytes, filled with
   * its newest events. All unauthenticated clients count as one tenant, because they can claim to belong to any tenant.
   * The events about nodes count as another.
   */
  #evict(): void {
    const tenants = new Map<string, { bytes: number; clients: Map<string, number> }>()
    const candidates: { event: RecentEvent; bytes: number; newerBytes: number }[] = []
    for (const event of this.#events.reverse()) {
      const owner = event.type === 'node.changed' ? '\0nodes' : event.tenant
      let usage = tenants.get(owner)
      if (usage === undefined) tenants.set(owner, (usage = { bytes: 0, clients: new Map() }))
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
      if (this.#events.length >= EVENTS_MAX / 2 || this.#bytes >= this.#bytesMax / 2) break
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
