import { isConnectorInbox, parseConnectorInbox } from '../domain/connector-inbox.ts'
import type { TenantId } from '../domain/ids.ts'
import { isStreamInbox, parseStreamInbox } from '../domain/stream-inbox.ts'
import { isValidTopicName } from '../domain/topic.ts'
import { type Holder, holderOf } from '../rpc/access/fair-pool.ts'
import type * as proto from '../rpc/generated/dist.ts'
import type { CallContext, Stub } from '../rpc/index.ts'
import { invalidField, pageLimit } from '../rpc/services/validate.ts'
import type { Dist, GroupMember, MatchedInbox, NearMisses, Route, RouteWatch, UnlistedSessions } from './contract.ts'

const PAGE_MAX = 1_000
/**
 * Limits the response of the `Match` RPC, which lists the subscriptions that match a topic. This is the maximum total
 * length of its filters and names, needed because one filter can have 65,535 bytes.
 */
const MATCH_TEXT_MAX = 1024 * 1024
/** The size at which a page of routes ends, even if it has fewer routes than requested. */
const PAGE_BYTES = 1024 * 1024

export interface DistServerParts {
  dist: Pick<Dist, 'match' | 'hasMatchLease' | 'routes'> & {
    watch(tenant: TenantId, holder?: Holder, charge?: CallContext['charge']): RouteWatch
    nearMisses(tenant: TenantId, topic: string, otherTenants: boolean): NearMisses
  }
  /** The id of this node. */
  node: string
  /**
   * Null if this node has its own copy of the routing table. Otherwise, the RPC client through which it forwards the
   * calls that read that table (all but ListRoutes) to a node that has one.
   */
  forwardTo: Stub<proto.DistRpc> | null
}

/** Implements `flockmq.dist.v1.Dist` on this node's route table and on the ranges that store the routes. */
export class DistServer implements proto.DistRpc {
  readonly #parts: DistServerParts

  constructor(parts: DistServerParts) {
    this.#parts = parts
  }

  async match(request: proto.MatchRequest, { signal }: CallContext): Promise<proto.MatchResponse> {
    const { dist, node: nodeId, forwardTo } = this.#parts
    if (!isValidTopicName(request.topic)) throw invalidField('topic', 'a topic without wildcards')
    const limit = pageLimit(request.limit, PAGE_MAX)
    if (forwardTo !== null) return await forwardTo.match(request, { signal })
    const tenant = request.tenant as TenantId
    const { nodes, inboxes, unlisted, connectors, groups, plugins, streams } = dist.match(tenant, request.topic)
    const sessions = unlisted === null ? inboxes : firstSessions(unlisted, limit)
    let more = unlisted === null ? 0 : Math.max(0, unlisted.count(0) - sessions.length)
    let textLeft = MATCH_TEXT_MAX
    const truncated = <Item>(items: readonly Item[], lengthOf: (item: Item) => number): Item[] => {
      const kept = items.slice(0, limit).filter((item) => (textLeft -= lengthOf(item)) >= 0)
      more += items.length - kept.length
      return kept
    }
    const lengthOf = ({ inbox }: MatchedInbox) => inbox.length
    const subscriptionsOf = ({ subscriptions }: MatchedInbox) =>
      truncated(subscriptions, ({ filter }) => filter.length).map(({ filter, qos }) => ({ filter, qos }))
    const receivers = {
      nodes: nodes.map(({ node, filters }) => ({ nodeId: node, filters: truncated(filters, ({ length }) => length) })),
      sessions: truncated(sessions, lengthOf).map((each) => ({
        clientId: each.inbox,
        subscriptions: subscriptionsOf(each),
      })),
      connectors: truncated(connectors, lengthOf).map((each) => {
        const { name, partition } = parseConnectorInbox(each.inbox)
        return { name, partition, subscriptions: subscriptionsOf(each) }
      }),
      streams: truncated(streams, ({ name }) => name.length).map(({ name, partition, filters }) => ({
        name,
        partition,
        filters: truncated(filters, ({ length }) => length),
      })),
      groups: truncated(groups, ({ group, filter }) => group.length + filter.length).map(
        ({ group, filter, ordered, members }) => ({ group, filter, ordered, members: members.map(memberOf) }),
      ),
      plugins: truncated(plugins, ({ receiver, filter }) => receiver.length + filter.length).map(
        ({ broker, receiver, filter }) => ({ broker, receiver, filter }),
      ),
    }
    return { nodeId, complete: dist.hasMatchLease(tenant), ...receivers, more }
  }

  async findNearMisses(
    request: proto.FindNearMissesRequest,
    { signal }: CallContext,
  ): Promise<proto.FindNearMissesResponse> {
    const { dist, forwardTo } = this.#parts
    if (!isValidTopicName(request.topic)) throw invalidField('topic', 'a topic without wildcards')
    if (forwardTo !== null) return await forwardTo.findNearMisses(request, { signal })
    const { found, complete } = dist.nearMisses(request.tenant as TenantId, request.topic, request.otherTenants)
    const nearMisses = found.map(({ route, ...differences }) => {
      return { tenant: route.tenant, route: routeOf(route), ...differences }
    })
    return { nearMisses, complete }
  }

  async listRoutes({ tenant, after, limit }: proto.ListRoutesRequest): Promise<proto.ListRoutesResponse> {
    const page = { limit: pageLimit(limit, PAGE_MAX), bytesMax: PAGE_BYTES, ...(after === '' ? {} : { after }) }
    const { routes, next } = await this.#parts.dist.routes(tenant as TenantId, page)
    return { routes: routes.map(routeOf), next }
  }

  /**
   * Streams a snapshot of a tenant's routes, and then their changes. It starts collecting changes before it reads the
   * snapshot, so that none is missed. A change may then appear twice, which is harmless because replaying changes in
   * order gives the same result.
   */
  async *watchRoutes(request: proto.WatchRoutesRequest, call: CallContext): AsyncIterable<proto.WatchRoutesResponse> {
    const { dist, forwardTo } = this.#parts
    const { tenant } = request
    if (forwardTo !== null) return yield* forwardTo.watchRoutes(request, { signal: call.signal })
    const watch = dist.watch(
      tenant as TenantId,
      call.caller === null ? undefined : holderOf(call.caller, tenant),
      call.charge,
    )
    call.signal.addEventListener('abort', () => watch.close())
    try {
      for (let after: string | null = ''; after !== null;) {
        const { routes, next }: proto.ListRoutesResponse = await this.listRoutes({ tenant, after, limit: PAGE_MAX })
        yield { changes: routes.map((route) => ({ route, removed: false })), snapshotComplete: next === null }
        after = next
      }
      for (let batch = await watch.next(); batch !== null; batch = await watch.next()) {
        const changes = batch.map((change) => ({ route: routeOf(change), removed: change.op === 'remove' }))
        yield { changes, snapshotComplete: false }
      }
    } finally {
      watch.close()
    }
  }
}

function routeOf({ filter, incarnation, receiver }: Route): proto.Route {
  const route = {
    filter,
    incarnation,
    node: null,
    session: null,
    group: null,
    plugin: null,
    connector: null,
    stream: null,
  }
  switch (receiver.kind) {
    case 'node':
      return { ...route, node: { nodeId: receiver.node } }
    case 'inbox': {
      const { inbox, options } = receiver
      if (isStreamInbox(inbox)) return { ...route, stream: { name: parseStreamInbox(inbox).name } }
      if (!isConnectorInbox(inbox)) return { ...route, session: { clientId: inbox, ...options } }
      const { name, partition } = parseConnectorInbox(inbox)
      return { ...route, connector: { name, partition, qos: options.qos } }
    }
    case 'group':
      return {
        ...route,
        group: { group: receiver.group, ordered: receiver.ordered, member: memberOf(receiver.member) },
      }
    case 'plugin':
      return { ...route, plugin: { broker: receiver.broker, receiver: receiver.receiver } }
  }
}

function memberOf(member: GroupMember): proto.GroupMember {
  return member.kind === 'node' ? { nodeId: member.node, count: member.count } : { nodeId: null, count: 0 }
}

function firstSessions(unlisted: UnlistedSessions, limit: number): MatchedInbox[] {
  const walk = unlisted.walk()
  try {
    return walk.next(limit)
  } finally {
    walk.close()
  }
}
