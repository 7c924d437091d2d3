import type { Static } from '@sinclair/typebox'
import { EVENTS } from '../../events/index.ts'
import type { ListRecentEventsRequest } from '../../rpc/generated/diagnostics.ts'
import type { DiagnosticsClient } from '../diagnostics/service/client.ts'
import { fromTraceEvent } from '../diagnostics/trace.ts'
import { readCursor, type TraceEventOutput, writeCursor } from '../diagnostics/traces.ts'
import { isProblem, tenantOfEvent } from './recent-events.ts'
import type { RECENT_EVENTS } from './schemas.ts'

type HistoryEvent = Static<typeof RECENT_EVENTS>['events'][number] & TraceEventOutput

export interface HistoryPage extends Static<typeof RECENT_EVENTS> {
  events: HistoryEvent[]
}

/** Merges the recent events of all nodes. */
export class EventHistory {
  readonly #nodes: DiagnosticsClient

  constructor(nodes: DiagnosticsClient) {
    this.#nodes = nodes
  }

  /**
   * Returns a page of the events of all nodes, newest first. The cursor `after` records how far each node's events have
   * been read.
   */
  async list({ after, ...query }: Omit<ListRecentEventsRequest, 'before'> & { after: string }): Promise<HistoryPage> {
    const before = readCursor(after)
    const { answers, silent } = await this.#nodes.all((stub) => stub.listRecentEvents({ ...query, before }))
    const merged = answers.flatMap(({ node, answer: { events, more } }) => {
      // If the paging cursor has no position for this node yet, start at the node's newest event, so that later pages
      // exclude events recorded since.
      before[node.id] ??= (events[0]?.event.sequence ?? -1) + 1
      return events.map(({ tenant, event }, index) => {
        return { node, tenant, event: fromTraceEvent(event), isCut: more && index === events.length - 1 }
      })
    })
    merged.sort((a, b) => b.event.timeMs - a.event.timeMs)
    // If a node has more events than it returned, end the merged page at that node's last returned event. Going further
    // could skip some of that node's events.
    const cut = merged.findIndex(({ isCut }) => isCut)
    const page = merged.slice(0, cut === -1 ? query.limit : Math.min(query.limit, cut + 1))
    const events = page.map(({ node, tenant, event: { sequence, timeMs, ...event } }): HistoryEvent => {
      before[node.id] = Math.min(before[node.id]!, sequence)
      return {
        id: event.type === 'node.changed' ? idOfNodeChange(event) : `${node.id}-${sequence}`,
        time: new Date(timeMs).toISOString(),
        node: node.name,
        tenant: tenantOfEvent({ tenant, detail: event.detail }),
        description: EVENTS[event.type]?.sentence ?? event.type,
        problem: isProblem(event),
        ...event,
      }
    })
    // Of the nodes that report the same change, the first is kept.
    const distinct = new Map(events.map((event) => [event.id, event]))
    return {
      events: events.filter((event) => distinct.get(event.id) === event),
      next: cut !== -1 || page.length < merged.length ? writeCursor(before) : null,
      silent,
    }
  }
}

function idOfNodeChange({ detail }: Pick<TraceEventOutput, 'detail'>): string {
  return `${detail.memberId}-${detail.reason}-${detail.incarnation}`
}
