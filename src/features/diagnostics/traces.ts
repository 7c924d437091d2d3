import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import { type Clock, type Random, randomName } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Grant } from '../../rpc/access/api-access.ts'
import type { TraceDefinition } from '../../rpc/generated/diagnostics.ts'
import type { UnreachableNode } from '../../rpc/index.ts'
import { NoResponse, untilKnown } from '../../rpc/no-response.ts'
import { TRACES_MAX } from './local-traces.ts'
import type { TRACE_ENDED, TRACE_PAGE, TRACES } from './schemas.ts'
import type { DiagnosticsClient } from './service/client.ts'
import type { TracedEvent, TraceFilter } from './trace.ts'
import { fromTraceEvent } from './trace.ts'

export interface TracesOptions {
  nodes: DiagnosticsClient
  /** Shows civil time. */
  clock: Clock
  random: Random
}

export type TraceList = Static<typeof TRACES>

export interface TraceEventOutput extends Omit<TracedEvent, 'timeMs' | 'sequence'> {
  /** When the event occurred, in ISO 8601. */
  time: string
  node: string
}

export interface TracePage extends TraceDefinition, Static<typeof TRACE_PAGE> {
  events: TraceEventOutput[]
}

export type TraceEnd = Static<typeof TRACE_ENDED>

const ID_LENGTH = 12

/**
 * Manages cluster-wide traces. Each node records the events of its own clients, and the node that handles a read merges
 * them.
 */
export class Traces {
  readonly #options: TracesOptions
  /** By tenant and trace id: functions that stop watching the tokens of the traces that were started on this node. */
  readonly #watched = new Map<TenantId, Map<string, () => void>>()

  constructor(options: TracesOptions) {
    this.#options = options
  }

  /** Starts a trace on all nodes that respond. */
  async begin(
    tenant: TenantId,
    filter: TraceFilter,
    seconds: number,
    byTenantToken = false,
  ): Promise<TraceDefinition & { silent: UnreachableNode[] }> {
    const { clock, random, nodes } = this.#options
    const until = new Date(clock.now() + seconds * 1_000).toISOString()
    const info: TraceDefinition = { id: randomName(random, ID_LENGTH), until, ...filter }
    return await untilKnown(clock, 'start a trace', async (deadlineMs) => {
      let refusal: BrokerError | undefined
      const noteRefusal = (error: unknown): never => {
        if (error instanceof BrokerError && error.code === 'OVERLOADED') refusal = error
        throw error
      }
      const request = { tenant, info, byTenantToken }
      const { answers, silent } = await nodes.all((stub) => stub.beginTrace(request).catch(noteRefusal), { deadlineMs })
      if (answers.length > 0) return { ...info, silent }
      if (refusal === undefined) return new NoResponse(silent)
      throw new BrokerError('OVERLOADED', `Cannot trace: ${refusal.message}`)
    })
  }

  /** Ends a trace on all nodes if `grant` is revoked within `seconds`. */
  async endWith(grant: Grant, tenant: TenantId, id: string, seconds: number): Promise<void> {
    const watched = this.#watched.get(tenant) ?? new Map<string, () => void>()
    const earlier = [...watched]
    // A node that misses the end keeps the trace until it expires, but the revoked token cannot read it.
    const unwatch = grant.watch(() => void this.end(tenant, id).catch(() => {}))
    const cancel = this.#options.clock.after(seconds * 1_000, () => forget())
    const forget = () => {
      unwatch()
      cancel()
      if (watched.delete(id) && watched.size === 0) this.#watched.delete(tenant)
    }
    this.#watched.set(tenant, watched.set(id, forget))
    if (earlier.length < TRACES_MAX) return
    // Some of the earlier traces must have been evicted, or deleted through another node.
    const { traces } = await this.list(tenant)
    for (const [other, forgetOther] of earlier) if (!traces.some((trace) => trace.id === other)) forgetOther()
  }

  /** Returns the tenant's traces, sorted by end time. */
  async list(tenant: TenantId): Promise<TraceList> {
    const { answers, silent } = await this.#options.nodes.all((stub) => stub.listTraces({ tenant }))
    const traces = new Map(answers.flatMap(({ answer }) => answer.traces.map((info) => [info.id, info])))
    const sorted = [...traces.values()].sort((a, b) => (a.until < b.until ? -1 : 1))
    const nowMs = this.#options.clock.now()
    return { traces: sorted.map((info) => ({ ...info, recording: Date.parse(info.until) > nowMs })), silent }
  }

  /** Returns a page of a trace's events from all nodes, ordered by time. */
  async read(tenant: TenantId, id: string, { after, limit }: { after: string; limit: number }): Promise<TracePage> {
    const { nodes, clock } = this.#options
    const read = readCursor(after)
    const request = { tenant, id, after: read, limit }
    const { answers, silent, info, isOver } = await untilKnown(clock, `read trace "${id}"`, async (shortMs, leftMs) => {
      const query = (deadlineMs: number) =>
        nodes.all((stub) => stub.readTrace(request), { deadlineMs, conclusive: true })
      const first = await query(shortMs)
      const info = first.answers.find(({ answer }) => answer.info !== null)?.answer.info
      if (!info && first.silent.length > 0) return new NoResponse(first.silent)
      if (!info) throw noTrace(id)
      const isOver = Date.parse(info.until) <= clock.now()
      // No later page would bring the events of a node that is only slow.
      const isLast = isOver && first.answers.flatMap(({ answer }) => answer.events).length < limit
      return { info, isOver, ...(isLast && first.silent.length > 0 ? await query(leftMs) : first) }
    })
    // Some nodes may not know this diagnostic trace, because they joined after it began or were unreachable then. Start
    // it on them now. Its creator is unknown here, so it does not get the operators' reserve.
    const late = answers.filter(({ answer }) => answer.info === null)
    if (!isOver) {
      await Promise.all(
        late.map(({ node }) =>
          nodes.all((stub) => stub.beginTrace({ tenant, info, byTenantToken: true }), { only: node.id }),
        ),
      )
    }
    const merged = answers.flatMap(({ node, answer }) =>
      answer.events.map((event) => ({ node, event: fromTraceEvent(event) })),
    )
    merged.sort((a, b) => a.event.timeMs - b.event.timeMs)
    const page = merged.slice(0, limit)
    for (const { node, event } of page) read[node.id] = Math.max(read[node.id] ?? 0, event.sequence)
    const events = page.map(({ node, event: { timeMs, sequence: _, ...event } }): TraceEventOutput => {
      return { time: new Date(timeMs).toISOString(), node: node.name, ...event }
    })
    const contributing = answers.filter(({ node }) => page.some((each) => each.node === node))
    const lost = contributing.reduce((sum, { answer }) => sum + answer.lost, 0)
    const next = isOver && page.length < limit ? null : writeCursor(read)
    return { ...info, events, lost, next, silent }
  }

  /** @param keepsEvents only stops the recording, so that the events stay readable for a while */
  async end(tenant: TenantId, id: string, keepsEvents = false): Promise<TraceEnd> {
    if (!keepsEvents) this.#watched.get(tenant)?.get(id)?.()
    const { nodes, clock } = this.#options
    return await untilKnown(clock, `${keepsEvents ? 'stop' : 'delete'} trace "${id}"`, async (_, deadlineMs) => {
      const options = { deadlineMs, conclusive: true }
      const { answers, silent } = await nodes.all((stub) => stub.endTrace({ tenant, id, keepsEvents }), options)
      if (answers.some(({ answer }) => answer.ended)) return { id, silent }
      if (silent.length > 0) return new NoResponse(silent)
      throw noTrace(id)
    })
  }
}

/** A trace's read position: the sequence number of the last event read from each node, by node id. */
type Cursor = Record<string, number>

export function writeCursor(cursor: Cursor): string {
  return Buffer.from(JSON.stringify(cursor)).toString('base64url')
}

export function readCursor(text: string): Cursor {
  if (text === '') return {}
  try {
    const cursor: unknown = JSON.parse(Buffer.from(text, 'base64url').toString())
    if (Object.values(cursor as Cursor).every(Number.isSafeInteger)) return { ...(cursor as Cursor) }
  } catch {
    // Ignore the parse error: the INVALID_ARGUMENT error below reports an invalid page cursor.
  }
  throw new BrokerError('INVALID_ARGUMENT', '"after" must be the `next` cursor of a previous response')
}

function noTrace(id: string): BrokerError {
  return new BrokerError('NOT_FOUND', `There is no trace "${id}": it was deleted or has expired`)
}
