import type { Reader } from '../../../kv/range/coprocessor.ts'
import type { PersistentMembers, QueueSize } from '../../contract.ts'
import type { FillingResult } from '../../filling/ranking.ts'
import { readGroup } from '../../groups/store/group-record.ts'
import { readChildren } from '../../partitions/store/group-division.ts'
import { QUEUE_RECORD } from '../../queue/store/queue-record.ts'
import type { HasChildren } from '../../store/command.ts'
import { readRecord } from '../../store/records.ts'
import { isTransientMember } from '../../store/schema.ts'
import type { BacklogResult, ProblemsResult, QueuesQuery } from '../types.ts'

export const BACKLOG_QUERIES = {
  /** Reads the size of a queue, and up to `membersMax` persistent members of a group. */
  queue: { read: readSize },

  // The other queries need a node's index in memory, so the state machine has no result for them. `withBacklogQueries`
  // and `withFillingQuery` respond instead.
  queues: { read: (_: QueuesQuery): BacklogResult | null => null },
  report: { read: (_: { key: Uint8Array }): BacklogResult | null => null },
  /** Reads the queues that need an operator, of one tenant or of all (since 0.5.0). */
  problems: { read: (_: { tenant: string | null }): ProblemsResult | null => null },
  /** Lists the consumers of the range's filling queues (since 0.4.0). */
  filling: { read: (_: unknown): FillingResult | null => null },
}

function readSize(
  request: { key: Uint8Array; membersMax?: number },
  reader: Reader,
): (QueueSize & HasChildren & { type: 'queue' }) | null {
  const queueState = readRecord(reader, request.key, QUEUE_RECORD)
  if (queueState === null) return null
  const { key, membersMax } = request
  const { messages, bytes } = queueState
  const size = { type: 'queue', messages, bytes, ...readChildren(key, reader) } as const
  return membersMax === undefined ? size : { ...size, members: readMembers(key, reader, membersMax) }
}

function readMembers(key: Uint8Array, reader: Reader, listedMax: number): PersistentMembers {
  const members = readGroup(reader, key)?.members.filter((each) => !isTransientMember(each)) ?? []
  members.sort((a, b) => Number(a.connection === '') - Number(b.connection === ''))
  const listed = members.slice(0, listedMax).map(({ inbox, connection, node, assigned }) => {
    return { client: inbox, node: connection === '' ? null : node, inFlight: assigned }
  })
  return { total: members.length, online: members.filter(({ connection }) => connection !== '').length, listed }
}
