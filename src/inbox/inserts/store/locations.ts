import { within } from '../../../kv/engine/bytes.ts'
import type { QueryContext, Reader } from '../../../kv/range/coprocessor.ts'
import { lastAssigned } from '../../groups/store/assignments.ts'
import { readGroup } from '../../groups/store/group-record.ts'
import { QUEUE_RECORD } from '../../queue/store/queue-record.ts'
import type { Location } from '../../queue/store/types.ts'
import { SESSION_RECORD } from '../../sessions/store/session-record.ts'
import type { InboxRef } from '../../store/command.ts'
import { readRecord } from '../../store/records.ts'
import { assignedPrefix } from '../../store/schema.ts'

type Qos0Result =
  | 'absent'
  | 'drop'
  | 'queue'
  /** If none of these nodes can deliver a message, it is stored when `queue` is true and dropped otherwise. */
  | { type: 'online'; nodes: string[]; queue: boolean }
  /** The result of a query with `others`. An element is null if another range stores it. */
  | { type: 'locations'; locations: (Location | null)[] }

export function locateAll(
  request: InboxRef & { others?: InboxRef[] },
  reader: Reader,
  context: QueryContext,
): Qos0Result {
  if (request.others !== undefined) {
    const locations = [request, ...request.others].map((inbox) =>
      within(inbox.key, context.boundary) ? locate(inbox, reader) : null,
    )
    return { type: 'locations', locations }
  }
  const location = locate(request, reader)
  if (location === 'absent') return location
  const { receivers, queue } = location
  if (receivers.length > 0) return { type: 'online', nodes: [...new Set(receivers.map(({ node }) => node))], queue }
  return queue ? 'queue' : 'drop'
}

function locate({ key, incarnation }: InboxRef, reader: Reader): Location {
  const queueState = readRecord(reader, key, QUEUE_RECORD)
  if (queueState === null || queueState.incarnation !== incarnation) return 'absent'
  const queue = queueState.limits.queueQos0
  if (queueState.attached)
    return {
      receivers: [{ inbox: '', node: readRecord(reader, key, SESSION_RECORD)!.node, after: queueState.tail }],
      queue,
    }
  const group = readGroup(reader, key)
  if (group?.declared !== undefined) return { receivers: [], queue }
  const online = group?.members.filter(({ connection }) => connection !== '') ?? []
  const receivers = online.map(({ inbox, node, assigned }) => {
    return { inbox, node, after: assigned === 0 ? 0 : lastAssigned(reader, assignedPrefix(key, incarnation, inbox)) }
  })
  return { receivers, queue }
}
