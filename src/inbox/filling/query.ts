import type { InboxId } from '../../domain/ids.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { QueryContext, Reader } from '../../kv/range/coprocessor.ts'
import { type BacklogIndex, tenantOf } from '../backlog/backlog-index.ts'
import { scoreOf } from '../backlog/tracked-queue.ts'
import { readGroup } from '../groups/store/group-record.ts'
import { SESSION_RECORD } from '../sessions/store/session-record.ts'
import type { InboxCoprocessor } from '../store/coprocessor.ts'
import { readRecord } from '../store/records.ts'
import { inboxStart, isGroupStart, isTransientMember, keyOf, nameOf, parseStart } from '../store/schema.ts'
import { type FillingConsumer, mostUrgent, TENANT_CONSUMERS_MAX } from './ranking.ts'

/** A queue is filling once its score and its recent arrivals add up to this. */
const FILLING_MIN = 50
/** One group leaves half of its tenant's places to other queues. */
const MEMBERS_MAX = TENANT_CONSUMERS_MAX / 2
/** A longer client id is left out, which bounds the size of a response. */
const CLIENT_ID_LENGTH_MAX = 256
/** In a storm, every process sends the query, so they share one result for this long. */
const SHARED_MS = 500

/** Adds the query `filling`, which is answered from the backlog index. */
export function withFillingQuery(coprocessor: InboxCoprocessor, index: BacklogIndex): InboxCoprocessor {
  const results = new Map<string, FillingConsumer[]>()
  let sinceMs = 0
  const query: InboxCoprocessor['query'] = (request, reader, context) => {
    if (request.type !== 'filling') return coprocessor.query(request, reader, context)
    const { boundary, nowMs } = context
    if (Math.abs(nowMs - sinceMs) >= SHARED_MS) {
      results.clear()
      sinceMs = nowMs
    }
    const range = boundary.start === undefined ? '' : nameOf(boundary.start)
    if (!results.has(range)) results.set(range, findConsumers(index, reader, context))
    return { type: 'filling', consumers: results.get(range)! }
  }
  return { ...coprocessor, query }
}

/** A session that is attached counts too, because its node may have failed or its connection may be half-open. */
function findConsumers(index: BacklogIndex, reader: Reader, { boundary, nowMs }: QueryContext): FillingConsumer[] {
  const queues = (['session', 'group'] as const)
    .flatMap((kind) => index.within(boundary, kind))
    .filter((queue) => scoreOf(queue.state) + queue.arrivals(nowMs) >= FILLING_MIN)
    .map((queue) => ({
      name: queue.name,
      tenant: tenantOf(queue.name),
      arrivals: queue.arrivals(nowMs),
      score: scoreOf(queue.state),
    }))
  const consumers = mostUrgent(queues).flatMap(({ name, arrivals, score }) => {
    const key = keyOf(name)
    const { tenant, inbox } = parseStart(key)
    return (isGroupStart(key) ? membersOf(key, reader) : [inbox])
      .filter(({ length }) => length <= CLIENT_ID_LENGTH_MAX)
      .map((id) => ({ tenant, inbox: id, arrivals, score }))
  })
  return mostUrgent(consumers).map((consumer) => {
    const key = inboxStart(consumer.tenant, consumer.inbox)
    return {
      address: within(key, boundary) ? (readRecord(reader, key, SESSION_RECORD)?.address ?? '') : null,
      ...consumer,
    }
  })
}

/** Returns a group's persistent members: first those that are offline, and of these the latest to join. */
function membersOf(key: Uint8Array, reader: Reader): InboxId[] {
  return (readGroup(reader, key)?.members ?? [])
    .filter((member) => !isTransientMember(member))
    .reverse()
    .sort((a, b) => Number(a.connection !== '') - Number(b.connection !== ''))
    .slice(0, MEMBERS_MAX)
    .map(({ inbox }) => inbox as InboxId)
}
