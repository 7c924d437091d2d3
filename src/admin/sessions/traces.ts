import { type Clock, type Random, randomName, toWallMs } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import { chooseOwnerToEvict } from '../../base/fair-eviction.ts'
import type { TenantId } from '../../base/ids.ts'
import type { EventBus } from '../../events/index.ts'
import type { OpenSessions } from '../../mqtt/index.ts'
import type { BrokerEvent } from '../../plugin/index.ts'
import type { AdminRequest, AdminRpc } from '../../rpc/admin-rpc.ts'
import type { ClusterBroadcast, UnreachableNode } from '../../rpc/broadcast.ts'
import { noResponseSuffix } from './sessions.ts'
import { CLIENTS_MAX, Trace, type TracedEvent, type TraceFilter } from './trace.ts'

export interface TracesOptions {
  control: AdminRpc
  broadcast: ClusterBroadcast
  /** The connected clients of this node, or null if it serves no MQTT clients. */
  sessions: OpenSessions | null
  events: EventBus
  clock: Clock
  random: Random
}

export interface TraceInfo extends TraceFilter {
  id: string
  /** When the trace stops recording, in ISO 8601. */
  until: string
}

export interface TraceList {
  /** The tenant's traces, sorted by end time. */
  traces: TraceInfo[]
  silent: UnreachableNode[]
}

export interface TraceEventOutput extends Omit<TracedEvent, 'timeMs' | 'sequence'> {
  /** When the event occurred, in ISO 8601. */
  time: string
  node: string
}

export interface TracePage extends TraceInfo {
  events: TraceEventOutput[]
  /** The number of events that were evicted from the trace buffer before they were read. */
  lost: number
  /**
   * The cursor to pass as `after` to read the trace's next page. Null once the trace has ended and the responding nodes
   * have no more events.
   */
  next: string | null
  /** The nodes that did not respond, so their trace events are missing from this page. */
  silent: UnreachableNode[]
}

export interface TraceEnd {
  id: string
  /** Nodes that did not respond. The trace may keep running there until it expires. */
  silent: UnreachableNode[]
}

interface Running {
  tenant: TenantId
  info: TraceInfo
  trace: Trace
  /** Stops recording and cancels the trace's timers. */
  stop(): void
}

/** One node's response to a trace read. */
interface NodeEvents {
  /** The trace's definition, or null if the node does not know the trace. */
  info: TraceInfo | null
  events: TracedEvent[]
  lost: number
}

/**
 * Maximum traces that a node keeps. The limit is low because every client event is checked against each running trace.
 */
const TRACES_MAX = 16
export const TRACE_SECONDS_MAX = 3_600
/** How long the recorded events of a client trace remain readable after the trace ends, in ms. */
const KEPT_MS = 300_000
const ID_LENGTH = 12

/**
 * Manages cluster-wide traces. Each node records the events of its own clients, and the node that handles a read merges
 * them.
 */
export class Traces {
  readonly #options: TracesOptions
  readonly #running = new Map<string, Running>()

  constructor(options: TracesOptions) {
    this.#options = options
    const { control } = options
    control.handle('trace-begin', (request) => this.#begin(request))
    control.handle('trace-read', (request) => this.#readLocal(request))
    control.handle('trace-end', ({ tenant, id }) => ({ ended: this.#end(String(tenant), String(id)) }))
    control.handle('trace-list', ({ tenant }) => ({ traces: this.#listed(String(tenant)) }))
  }

  /** Starts a trace on all nodes that respond. */
  async begin(
    tenant: TenantId,
    filter: TraceFilter,
    seconds: number,
  ): Promise<TraceInfo & { silent: UnreachableNode[] }> {
    const { clock, random, broadcast } = this.#options
    const until = new Date(clock.now() + seconds * 1_000).toISOString()
    const info: TraceInfo = { id: randomName(random, ID_LENGTH), until, ...filter }
    const { answers, silent } = await broadcast.request({ ask: 'trace-begin', tenant, info })
    if (answers.length > 0) return { ...this.#withWallClock(info), silent }
    throw new BrokerError('OVERLOADED', `Cannot trace: ${silent[0]?.error ?? 'no node serves clients'}`)
  }

  async list(tenant: TenantId): Promise<TraceList> {
    const { answers, silent } = await this.#options.broadcast.request<{ traces: TraceInfo[] }>({
      ask: 'trace-list',
      tenant,
    })
    const traces = new Map(answers.flatMap(({ answer }) => answer.traces.map((info) => [info.id, info])))
    const sorted = [...traces.values()].sort((a, b) => (a.until < b.until ? -1 : 1))
    return { traces: sorted.map((info) => this.#withWallClock(info)), silent }
  }

  /** Returns a page of a trace's events from all nodes, ordered by their timestamps on the cluster-wide clock. */
  async read(tenant: TenantId, id: string, { after, limit }: { after: string; limit: number }): Promise<TracePage> {
    const { broadcast, clock } = this.#options
    const read = readCursor(after)
    const { answers, silent } = await broadcast.request<NodeEvents>({
      ask: 'trace-read',
      tenant,
      id,
      after: read,
      limit,
    })
    const info = answers.find(({ answer }) => answer.info !== null)?.answer.info
    if (info === undefined || info === null) throw noTrace(id, silent)
    const isOver = Date.parse(info.until) <= clock.now()
    // Start the trace on nodes that joined later or were unreachable when it began.
    const late = answers.filter(({ answer }) => answer.info === null)
    if (!isOver) {
      await Promise.all(
        late.map(({ node }) => broadcast.request({ ask: 'trace-begin', tenant, info }, { only: node.id })),
      )
    }
    const merged = answers.flatMap(({ node, answer }) => answer.events.map((event) => ({ node, event })))
    merged.sort((a, b) => a.event.timeMs - b.event.timeMs)
    const page = merged.slice(0, limit)
    for (const { node, event } of page) read[node.id] = Math.max(read[node.id] ?? 0, event.sequence)
    const events = page.map(({ node, event: { timeMs, sequence: _, ...event } }): TraceEventOutput => {
      return { time: new Date(toWallMs(clock, timeMs)).toISOString(), node: node.name, ...event }
    })
    const contributing = answers.filter(({ node }) => page.some((each) => each.node === node))
    const lost = contributing.reduce((sum, { answer }) => sum + answer.lost, 0)
    const next = isOver && page.length < limit ? null : writeCursor(read)
    return { ...this.#withWallClock(info), events, lost, next, silent }
  }

  async end(tenant: TenantId, id: string): Promise<TraceEnd> {
    const request = { ask: 'trace-end', tenant, id }
    const { answers, silent } = await this.#options.broadcast.request<{ ended: boolean }>(request)
    if (answers.some(({ answer }) => answer.ended)) return { id, silent }
    throw noTrace(id, silent)
  }

  /**
   * Converts a trace's end time from the cluster clock, which nodes use among themselves, to wall-clock time for the
   * API caller.
   */
  #withWallClock(info: TraceInfo): TraceInfo {
    return { ...info, until: new Date(toWallMs(this.#options.clock, Date.parse(info.until))).toISOString() }
  }

  // --- Request handlers on each node

  #begin({ tenant, info }: AdminRequest): { began: boolean } {
    const { sessions, events, clock } = this.#options
    const { id, client, topic, address, until } = info as TraceInfo
    if (this.#running.has(id)) return { began: false }
    const owner = tenant as TenantId
    if (this.#running.size >= TRACES_MAX && !this.#evictFor(owner)) {
      throw new BrokerError(
        'OVERLOADED',
        `Cannot start a trace: ${TRACES_MAX} traces are open, which is the limit; delete one, or wait until one expires`,
      )
    }
    const leftMs = Math.min(Date.parse(until) - clock.now(), TRACE_SECONDS_MAX * 1_000)
    const clients = address === null ? [] : (sessions?.at(owner, address, CLIENTS_MAX) ?? [])
    const trace = new Trace(owner, { client, topic, address }, { clients, beganMs: clock.now() })
    const report = (event: BrokerEvent) => trace.report({ ...event, timeMs: clock.now() })
    const unlisten = events.add({ name: trace.name, types: trace.types, report })
    let cancel = clock.after(leftMs, () => {
      unlisten()
      cancel = clock.after(KEPT_MS, () => this.#running.delete(id))
    })
    const stop = () => {
      unlisten()
      cancel()
    }
    this.#running.set(id, { tenant: owner, info: info as TraceInfo, trace, stop })
    return { began: true }
  }

  /**
   * Makes room for a new trace by deleting the earliest-ending trace of the tenant with the most traces. Returns false
   * if that tenant is the requester.
   */
  #evictFor(owner: TenantId): boolean {
    const owners = [...this.#running.values()].map(({ tenant }) => tenant)
    const most = chooseOwnerToEvict(owners, owner)
    if (most === null) return false
    const [first] = this.#listed(most).sort((a, b) => (a.until < b.until ? -1 : 1))
    return this.#end(most, first!.id)
  }

  #readLocal({ tenant, id, after, limit }: AdminRequest): NodeEvents {
    const running = this.#running.get(String(id))
    if (running === undefined || running.tenant !== tenant) return { info: null, events: [], lost: 0 }
    const self = this.#options.broadcast.self
    return { info: running.info, ...running.trace.read((after as Cursor)[self] ?? 0, Number(limit)) }
  }

  #end(tenant: string, id: string): boolean {
    const running = this.#running.get(id)
    if (running === undefined || running.tenant !== tenant) return false
    running.stop()
    return this.#running.delete(id)
  }

  #listed(tenant: string): TraceInfo[] {
    return [...this.#running.values()].filter((running) => running.tenant === tenant).map(({ info }) => info)
  }
}

/** A trace's read position: the sequence number of the last event read from each node, by node id. */
type Cursor = Record<string, number>

function writeCursor(cursor: Cursor): string {
  return Buffer.from(JSON.stringify(cursor)).toString('base64url')
}

function readCursor(text: string): Cursor {
  if (text === '') return {}
  try {
    const cursor: unknown = JSON.parse(Buffer.from(text, 'base64url').toString())
    if (Object.values(cursor as Cursor).every(Number.isSafeInteger)) return { ...(cursor as Cursor) }
  } catch {
    // Ignore the parse error: the INVALID_ARGUMENT error below reports an invalid page cursor.
  }
  throw new BrokerError('INVALID_ARGUMENT', '"after" must be the `next` cursor of a previous response')
}

function noTrace(id: string, silent: readonly UnreachableNode[]): BrokerError {
  const text = `There is no trace "${id}"${noResponseSuffix(silent)}: it was deleted or has expired`
  return new BrokerError('NOT_FOUND', text)
}
