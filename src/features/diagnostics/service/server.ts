import { firstKeys } from '../../../base/collections/sorted-map.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { QueueDrops } from '../../../events/queue-drops.ts'
import type { InboxUsage } from '../../../inbox/index.ts'
import { toClient } from '../../../mqtt/conversions.ts'
import type { OpenSessions } from '../../../mqtt/index.ts'
import { firstPage, PAGE_MAX } from '../../../mqtt/paging.ts'
import { checkFilter, checkLimit, checkPage, checkString, checkTenant } from '../../../mqtt/validation.ts'
import type { RetainStats } from '../../../retain/index.ts'
import type * as rpc from '../../../rpc/generated/diagnostics.ts'
import { invalidField } from '../../../rpc/services/validate.ts'
import type { SettingsSource } from '../../../tenant/index.ts'
import type { UsageView } from '../../../tenant/usage/usage-view.ts'
import type { RecentEvents } from '../../events/recent-events.ts'
import type { LocalTraces } from '../local-traces.ts'
import { toTraceEvent } from '../trace.ts'

export interface DiagnosticsParts {
  self: NodeId
  traces: LocalTraces
  recentEvents: RecentEvents
  /** The connected clients of this node, or null if it serves no MQTT clients. */
  sessions: OpenSessions | null
  queueDrops: QueueDrops
  /** Returns the usage of each tenant in the ranges that this node leads. */
  storedByTenant(): { sessions: UsageView<InboxUsage>; retained: UsageView<RetainStats> }
  settings: Pick<SettingsSource, 'namedAfter'>
}

/** Serves flockmq.node.v1.Diagnostics. Every response covers only this node. */
export class DiagnosticsServer implements rpc.DiagnosticsRpc {
  readonly #parts: DiagnosticsParts

  constructor(parts: DiagnosticsParts) {
    this.#parts = parts
  }

  async beginTrace({ tenant, info, byTenantToken }: rpc.BeginTraceRequest): Promise<rpc.BeginTraceResponse> {
    if (checkString('info.id', info.id) === '') throw invalidField('info.id', 'set')
    if (Number.isNaN(Date.parse(info.until))) throw invalidField('info.until', 'a time in ISO 8601')
    if (info.topic !== null) checkFilter('info.topic', info.topic)
    return { began: this.#parts.traces.begin(checkTenant(tenant), info, byTenantToken) }
  }

  async readTrace({ tenant, id, after, limit }: rpc.ReadTraceRequest): Promise<rpc.ReadTraceResponse> {
    const { traces, self } = this.#parts
    const { info, events, lost } = traces.read(checkTenant(tenant), id, after[self] ?? 0, checkLimit(limit))
    return { info, events: events.map(toTraceEvent), lost }
  }

  async endTrace({ tenant, id, keepsEvents }: rpc.EndTraceRequest): Promise<rpc.EndTraceResponse> {
    return { ended: this.#parts.traces[keepsEvents ? 'stop' : 'end'](checkTenant(tenant), id) }
  }

  async listTraces({ tenant }: rpc.ListTracesRequest): Promise<rpc.ListTracesResponse> {
    return { traces: this.#parts.traces.list(checkTenant(tenant)) }
  }

  async searchClients(request: rpc.SearchClientsRequest): Promise<rpc.SearchClientsResponse> {
    const { sessions } = this.#parts
    if (sessions === null) return { matches: [], until: null }
    const query = { ...request, ...checkPage(request) }
    const { found, until } = await sessions.search(checkTenant(request.tenant), query)
    const page = firstPage(found, query.limit, ({ session }) => session.client + session.user)
    const matches = page.map(({ session, score }) => ({ client: toClient(session), score }))
    return { matches, until: page.length < found.length ? page.at(-1)!.session.client : until }
  }

  async searchSubscriptions(request: rpc.SearchSubscriptionsRequest): Promise<rpc.SearchSubscriptionsResponse> {
    const { sessions } = this.#parts
    if (sessions === null) return { subscriptions: [], until: null }
    const query = { ...request, limit: checkLimit(request.limit) }
    return await sessions.searchSubscriptions(checkTenant(request.tenant), query)
  }

  async describeClients(request: rpc.DescribeClientsRequest): Promise<rpc.DescribeClientsResponse> {
    const { sessions, queueDrops } = this.#parts
    const { clientIds, withConnections } = request
    const tenant = checkTenant(request.tenant)
    if (clientIds.length > PAGE_MAX) throw invalidField('client_ids', `at most ${PAGE_MAX} client ids`)
    const open = withConnections ? clientIds.flatMap((clientId) => sessions?.find(tenant, clientId) ?? []) : []
    const counts = queueDrops.of(tenant)
    const drops = clientIds.filter((id) => counts.has(id)).map((id) => ({ clientId: id, count: counts.get(id)! }))
    return { clients: open.map((session) => toClient(session)), drops }
  }

  async listQueueDrops({ tenant }: rpc.ListQueueDropsRequest): Promise<rpc.ListQueueDropsResponse> {
    const highest = [...this.#parts.queueDrops.of(checkTenant(tenant))].sort((a, b) => b[1] - a[1]).slice(0, PAGE_MAX)
    return { drops: highest.map(([clientId, count]) => ({ clientId, count })) }
  }

  async listRecentEvents({ before, ...query }: rpc.ListRecentEventsRequest): Promise<rpc.ListRecentEventsResponse> {
    const { recentEvents, self } = this.#parts
    if (query.tenant !== null) checkTenant(query.tenant)
    const { events, more } = recentEvents.read({ ...query, limit: checkLimit(query.limit) }, before[self] ?? Infinity)
    return { events: events.map(({ tenant, ...event }) => ({ tenant, event: toTraceEvent(event) })), more }
  }

  async listStoredTenants(request: rpc.ListStoredTenantsRequest): Promise<rpc.ListStoredTenantsResponse> {
    const { after, limit } = checkPage(request)
    const { sessions, retained } = this.#parts.storedByTenant()
    const configured = new Set(this.#parts.settings.namedAfter(after, limit + 1))
    const pages = [sessions, retained].map((view) => view.tenantsAfter(after, limit + 1))
    const names = firstKeys([...pages, [...configured]], limit + 1)
    const tenants = names.slice(0, limit).map((tenant) => ({
      tenant,
      sessions: sessions.count(tenant, 'sessions'),
      retained: retained.count(tenant, 'topics'),
      configured: configured.has(tenant),
    }))
    return { tenants, until: names.length > limit ? names[limit - 1]! : null }
  }
}
