import { type Clock, type Random, randomName, toWallMs } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import { whoHasMost } from '../../base/fair-eviction.ts'
import type { TenantId } from '../../base/ids.ts'
import type { EventBus } from '../../events/index.ts'
import type { OpenSessions } from '../../mqtt/index.ts'
import type { BrokerEvent } from '../../plugin/index.ts'
import type { Control, Question } from '../../rpc/admin-rpc.ts'
import type { Everywhere, SilentNode } from '../../rpc/broadcast.ts'
import { without } from './sessions.ts'
import { CLIENTS_MAX, Trace, type TracedEvent, type TraceWish } from './trace.ts'

export interface TracesOptions {
  control: Control
  everywhere: Everywhere
  /** Null: this node serves no clients. */
  sessions: OpenSessions | null
  events: EventBus
  clock: Clock
  random: Random
}

export interface TraceInfo extends TraceWish {
  id: string
  /** ISO 8601: nothing is heard from then on. */
  until: string
}

export interface TraceList {
  /** Those that end first come first. */
  traces: TraceInfo[]
  silent: SilentNode[]
}

export interface ShownEvent extends Omit<TracedEvent, 'timeMs' | 'sequence'> {
  /** ISO 8601. */
  time: string
  node: string
}

export interface TracePage extends TraceInfo {
  events: ShownEvent[]
  /** Events that gave way before they were read. */
  lost: number
  /** What `after` is for what comes later; null: the trace is over, and all was told that nodes answer with. */
  next: string | null
  /** Nodes whose events are missing. */
  silent: SilentNode[]
}

export interface TraceEnd {
  id: string
  /** There it may go on, until its time is over. */
  silent: SilentNode[]
}

interface Running {
  tenant: TenantId
  info: TraceInfo
  trace: Trace
  /** Nothing more is heard, and soon after nothing is kept. */
  stop(): void
}

/** What one node answers of a trace. */
interface Told {
  /** Null: it does not know the trace. */
  info: TraceInfo | null
  events: TracedEvent[]
  lost: number
}

/** Of one node: each is asked for every event while it runs. When there are so many, see `#makeRoom`. */
const TRACES_MAX = 16
export const TRACE_SECONDS_MAX = 3_600
/** After its end a trace can still be read for so long. */
const KEPT_MS = 300_000
const ID_LETTERS = 12

/** Traces on all nodes: each node hears its own clients, whoever is asked puts what they heard together. */
export class Traces {
  readonly #options: TracesOptions
  readonly #running = new Map<string, Running>()

  constructor(options: TracesOptions) {
    this.#options = options
    const { control } = options
    control.handle('trace-begin', (question) => this.#begin(question))
    control.handle('trace-read', (question) => this.#told(question))
    control.handle('trace-end', ({ tenant, id }) => ({ ended: this.#end(String(tenant), String(id)) }))
    control.handle('trace-list', ({ tenant }) => ({ traces: this.#listed(String(tenant)) }))
  }

  /** Begins on all nodes that answer. */
  async begin(tenant: TenantId, wish: TraceWish, seconds: number): Promise<TraceInfo & { silent: SilentNode[] }> {
    const { clock, random, everywhere } = this.#options
    const until = new Date(clock.now() + seconds * 1_000).toISOString()
    const info: TraceInfo = { id: randomName(random, ID_LETTERS), until, ...wish }
    const { answers, silent } = await everywhere.ask({ ask: 'trace-begin', tenant, info })
    if (answers.length > 0) return { ...this.#shown(info), silent }
    throw new BrokerError('OVERLOADED', `Cannot trace: ${silent[0]?.error ?? 'no node serves clients'}`)
  }

  async list(tenant: TenantId): Promise<TraceList> {
    const { answers, silent } = await this.#options.everywhere.ask<{ traces: TraceInfo[] }>({
      ask: 'trace-list',
      tenant,
    })
    const traces = new Map(answers.flatMap(({ answer }) => answer.traces.map((info) => [info.id, info])))
    const sorted = [...traces.values()].sort((a, b) => (a.until < b.until ? -1 : 1))
    return { traces: sorted.map((info) => this.#shown(info)), silent }
  }

  /** What all nodes have heard, in the order of cluster time. */
  async read(tenant: TenantId, id: string, { after, limit }: { after: string; limit: number }): Promise<TracePage> {
    const { everywhere, clock } = this.#options
    const read = readCursor(after)
    const { answers, silent } = await everywhere.ask<Told>({ ask: 'trace-read', tenant, id, after: read, limit })
    const info = answers.find(({ answer }) => answer.info !== null)?.answer.info
    if (info === undefined || info === null) throw noTrace(id, silent)
    const isOver = Date.parse(info.until) <= clock.now()
    // Nodes that came, or were out of reach, when it began.
    const late = answers.filter(({ answer }) => answer.info === null)
    if (!isOver) {
      await Promise.all(late.map(({ node }) => everywhere.ask({ ask: 'trace-begin', tenant, info }, { only: node.id })))
    }
    const heard = answers.flatMap(({ node, answer }) => answer.events.map((event) => ({ node, event })))
    heard.sort((a, b) => a.event.timeMs - b.event.timeMs)
    const page = heard.slice(0, limit)
    for (const { node, event } of page) read[node.id] = Math.max(read[node.id] ?? 0, event.sequence)
    const events = page.map(({ node, event: { timeMs, sequence: _, ...event } }): ShownEvent => {
      return { time: new Date(toWallMs(clock, timeMs)).toISOString(), node: node.name, ...event }
    })
    const told = answers.filter(({ node }) => page.some((each) => each.node === node))
    const lost = told.reduce((sum, { answer }) => sum + answer.lost, 0)
    const next = isOver && page.length < limit ? null : writeCursor(read)
    return { ...this.#shown(info), events, lost, next, silent }
  }

  async end(tenant: TenantId, id: string): Promise<TraceEnd> {
    const question = { ask: 'trace-end', tenant, id }
    const { answers, silent } = await this.#options.everywhere.ask<{ ended: boolean }>(question)
    if (answers.some(({ answer }) => answer.ended)) return { id, silent }
    throw noTrace(id, silent)
  }

  /** Between nodes `until` is in cluster time. The caller gets it in wall-clock time. */
  #shown(info: TraceInfo): TraceInfo {
    return { ...info, until: new Date(toWallMs(this.#options.clock, Date.parse(info.until))).toISOString() }
  }

  // --- this node's part

  #begin({ tenant, info }: Question): { began: boolean } {
    const { sessions, events, clock } = this.#options
    const { id, client, topic, address, until } = info as TraceInfo
    if (this.#running.has(id)) return { began: false }
    const owner = tenant as TenantId
    if (this.#running.size >= TRACES_MAX && !this.#makeRoom(owner)) {
      throw new BrokerError('OVERLOADED', `${TRACES_MAX} traces are open: end one, or wait until some are over`)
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

  /** Ends the trace that is over first of the tenant with most of them; false where that is the one that asks. */
  #makeRoom(owner: TenantId): boolean {
    const owners = [...this.#running.values()].map(({ tenant }) => tenant)
    const most = whoHasMost(owners, owner)
    if (most === null) return false
    const [first] = this.#listed(most).sort((a, b) => (a.until < b.until ? -1 : 1))
    return this.#end(most, first!.id)
  }

  #told({ tenant, id, after, limit }: Question): Told {
    const running = this.#running.get(String(id))
    if (running === undefined || running.tenant !== tenant) return { info: null, events: [], lost: 0 }
    const self = this.#options.everywhere.self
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

/** The last sequence that was read of each node, by its id. */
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
    // Said below.
  }
  throw new BrokerError('INVALID_ARGUMENT', '"after" must be `next` of an answer before')
}

function noTrace(id: string, silent: readonly SilentNode[]): BrokerError {
  const text = `There is no trace "${id}"${without(silent)}: it was ended, or is over for long`
  return new BrokerError('NOT_FOUND', text)
}
