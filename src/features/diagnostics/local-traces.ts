import { evictOldest } from '../../base/collections/bounded-map.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { EventBus } from '../../events/index.ts'
import type { OpenSessions } from '../../mqtt/index.ts'
import type { BrokerEvent } from '../../plugin/index.ts'
import type { CallerMemory } from '../../rpc/access/caller-memory.ts'
import { FairPool, remoteHolder } from '../../rpc/access/fair-pool.ts'
import type { ReadTraceResponse, TraceDefinition } from '../../rpc/generated/diagnostics.ts'
import { CLIENTS_MAX, Trace, type TracedEvent } from './trace.ts'

export interface LocalTracesOptions {
  /** The connected clients of this node, or null if it serves no MQTT clients. */
  sessions: OpenSessions | null
  events: EventBus
  clock: Clock
  /** Default: unlimited. */
  memory?: CallerMemory
}

interface Running {
  tenant: TenantId
  info: TraceDefinition
  trace: Trace
  /** Stops recording, and schedules the removal. */
  finish(): void
  /** Stops recording, cancels the timers and frees the trace's share. */
  release(): void
}

/** One node's response to a request for the events that it has recorded for a trace. */
interface NodeEvents extends Omit<ReadTraceResponse, 'events'> {
  events: TracedEvent[]
}

/**
 * Maximum traces that a node keeps. The limit is low because every client event is checked against each running trace.
 */
export const TRACES_MAX = 16
export const TRACE_SECONDS_MAX = 3_600
/** How long the recorded events of a client trace remain readable after the trace ends, in ms. */
const KEPT_MS = 300_000
/** How many ids of deleted traces a node remembers. */
const DELETED_MAX = 1_024

/**
 * Records events on this node for each trace that an operator has started. It limits the number of traces and their
 * lifetime.
 */
export class LocalTraces {
  readonly #options: LocalTracesOptions
  readonly #running = new Map<string, Running>()
  /** The ids of deleted traces. A read starts a trace on the nodes that lack it, and must not restart a deleted one. */
  readonly #deleted = new Set<string>()
  readonly #pool = new FairPool({
    capacity: TRACES_MAX,
    reserve: TRACES_MAX / 4,
    preemptible: true,
    evictsOldest: true,
    refusal: `Cannot start a trace: ${TRACES_MAX} traces are open or reserved, which is the limit; delete one, or wait until one expires`,
  })

  constructor(options: LocalTracesOptions) {
    this.#options = options
  }

  /**
   * Starts a trace, which records the events of selected clients for debugging. Returns false if this node already has
   * a trace with that id, or has deleted it.
   */
  begin(owner: TenantId, info: TraceDefinition, byTenantToken = false): boolean {
    const { sessions, events, clock, memory } = this.#options
    const { id, client, topic, address, until } = info
    if (this.#running.has(id) || this.#deleted.has(id)) return false
    const holder = remoteHolder(owner, byTenantToken)
    const evict = (): void => void this.#remove(owner, id)
    const share = this.#pool.take(holder, 1, evict)
    const charge = memory?.openBuffer(holder, evict) ?? null
    const leftMs = Math.min(Date.parse(until) - clock.now(), TRACE_SECONDS_MAX * 1_000)
    const clients = address === null ? [] : (sessions?.at(owner, address, CLIENTS_MAX) ?? [])
    const trace = new Trace(owner, { client, topic, address }, { clients, beganMs: clock.now(), charge })
    const report = (event: BrokerEvent) => trace.report({ ...event, timeMs: clock.now() })
    const unlisten = events.add({ name: trace.name, types: trace.types, report })
    const finish = () => {
      unlisten()
      cancel()
      cancel = clock.after(KEPT_MS, () => this.#remove(owner, id))
    }
    let cancel = clock.after(leftMs, finish)
    const release = () => {
      unlisten()
      cancel()
      share.release()
      charge?.release()
    }
    this.#running.set(id, { tenant: owner, info, trace, finish, release })
    return true
  }

  /** Returns the events after sequence number `after`. */
  read(tenant: TenantId, id: string, after: number, limit: number): NodeEvents {
    const running = this.#running.get(id)
    if (running === undefined || running.tenant !== tenant) return { info: null, events: [], lost: 0 }
    return { info: running.info, ...running.trace.read(after, limit) }
  }

  /** Makes a trace end now. Returns false if this node does not have it. */
  stop(tenant: string, id: string): boolean {
    const running = this.#running.get(id)
    if (running === undefined || running.tenant !== tenant) return false
    const nowMs = this.#options.clock.now()
    if (Date.parse(running.info.until) <= nowMs) return true
    running.info = { ...running.info, until: new Date(nowMs).toISOString() }
    running.finish()
    return true
  }

  end(tenant: string, id: string): boolean {
    if (!this.#remove(tenant, id)) return false
    this.#deleted.add(id)
    evictOldest(this.#deleted, DELETED_MAX)
    return true
  }

  list(tenant: string): TraceDefinition[] {
    return [...this.#running.values()].filter((running) => running.tenant === tenant).map(({ info }) => info)
  }

  #remove(tenant: string, id: string): boolean {
    const running = this.#running.get(id)
    if (running === undefined || running.tenant !== tenant) return false
    running.release()
    return this.#running.delete(id)
  }
}
