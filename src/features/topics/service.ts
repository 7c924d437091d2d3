import { sortsAfter, TopKStrings } from '../../base/collections/top-k.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { GroupQueues } from '../../dist/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import { parseSharedFilter, type SharedFilter } from '../../domain/topic.ts'
import type { LocalTable } from '../../mqtt/index.ts'
import type { Excerpt } from '../../mqtt/sampling/excerpt.ts'
import type { MessageSampler } from '../../mqtt/sampling/sampler.ts'
import { checkFilter, checkString, checkTenant } from '../../mqtt/validation.ts'
import type { StoredMessage } from '../../rpc/generated/message.ts'
import { type LocalGroup, TOPICS_PROTO, type TopicsRpc } from '../../rpc/generated/topics.ts'
import type { ServiceClient, ServiceDefinition } from '../../rpc/index.ts'
import { pageLimit } from '../../rpc/services/validate.ts'
import { toStoredMessage } from '../messages/proto.ts'

export const LEVEL_PAGE_MAX = 500
export const GROUP_PAGE_MAX = 100
/** Maximum members of a shared subscription that are listed by name. */
export const MEMBERS_LISTED_MAX = 20

export const TOPICS_SERVICE: ServiceDefinition<TopicsRpc> = {
  proto: TOPICS_PROTO,
  role: 'mqtt',
  methods: {
    listLiveTopics: { access: 'node', idempotent: true },
    searchLiveTopics: { access: 'node', idempotent: true },
    readSample: { access: 'node', idempotent: false },
    listLocalGroups: { access: 'node', idempotent: true },
  },
}

export type TopicsClient = ServiceClient<TopicsRpc>

export interface TopicsServerParts {
  sampler: MessageSampler
  table: Pick<LocalTable, 'group' | 'groups'>
  queues: Pick<GroupQueues, 'list'>
  clock: Clock
}

/** Splits a topic prefix into its complete levels and the beginning of the next level's name. */
export function splitPrefix(prefix: string): [parents: string[], stem: string] {
  const parents = prefix.split('/')
  const stem = parents.pop()!
  return [parents, stem]
}

/** Serves flockmq.node.v1.Topics. Every response covers only this node. */
export function topicsServer({ sampler, table, queues, clock }: TopicsServerParts): TopicsRpc {
  const present = ({ message, payloadBytes }: Excerpt, content: boolean): StoredMessage => ({
    ...toStoredMessage(message, clock, content),
    payloadBytes,
  })
  const describe = (tenant: TenantId, subscription: string, hasQueue: boolean): LocalGroup => {
    const { group, filter, ordered } = parseSharedFilter(subscription)!
    const members = table.group(tenant, group, filter, ordered)?.members ?? []
    const loads = members.map(({ subscriber: { clientId, outbound } }) => {
      return { clientId, held: outbound === undefined ? 0 : outbound.inFlight + outbound.queuedMessages }
    })
    const listed = loads.sort((a, b) => b.held - a.held).slice(0, MEMBERS_LISTED_MAX)
    return {
      subscription,
      hasQueue,
      members: members.length,
      clients: listed.map(({ clientId }) => clientId),
      unacknowledged: listed.map(({ held }) => held),
      heldMessages: loads.reduce((sum, { held }) => sum + held, 0),
    }
  }
  return {
    listLiveTopics: async ({ tenant, prefix, from, limit, payloads }) => {
      const tree = sampler.tree(checkTenant(tenant))
      const { levels, next } = tree.list(...splitPrefix(prefix), from, pageLimit(limit, LEVEL_PAGE_MAX))
      const topics = levels.map(({ latest, ...level }) => ({ ...level, latest: latest && present(latest, payloads) }))
      return { topics, next, complete: tree.complete }
    },
    searchLiveTopics: async ({ tenant, text, limit, payloads }) => {
      const tree = sampler.tree(checkTenant(tenant))
      const { levels, more } = tree.search(text, pageLimit(limit, LEVEL_PAGE_MAX))
      const topics = levels.map(({ latest, ...level }) => ({ ...level, latest: latest && present(latest, payloads) }))
      return { topics, complete: tree.complete && !more }
    },
    readSample: async ({ tenant, id, filter, byTenantToken }) => {
      const sample = sampler.sample(
        checkTenant(tenant),
        checkString('id', id),
        checkFilter('filter', filter),
        byTenantToken,
      )
      const { excerpts, matched } = sample.take()
      return { messages: excerpts.map((excerpt) => present(excerpt, true)), matched }
    },
    listLocalGroups: async (request) => {
      const tenant = checkTenant(request.tenant)
      const queued = new Set(queues.list(tenant).map(subscriptionOf))
      const first = new TopKStrings(pageLimit(request.limit, GROUP_PAGE_MAX))
      const isNext = sortsAfter(request.after)
      for (const name of new Set([...queued, ...table.groups(tenant).map(subscriptionOf)])) {
        if (request.withoutQueue && queued.has(name)) continue
        if (request.only ? name === request.only : isNext(name)) first.add(name)
      }
      const { texts, more } = first.finish()
      return { groups: texts.map((name) => describe(tenant, name, queued.has(name))), more }
    },
  }
}

function subscriptionOf({ group, filter, ordered }: SharedFilter): string {
  return `${ordered ? '$oshare' : '$share'}/${group}/${filter}`
}
