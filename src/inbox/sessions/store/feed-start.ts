import type { Reader } from '../../../kv/range/coprocessor.ts'
import { isFeedRevoked, QUEUE_RECORD } from '../../queue/store/queue-record.ts'
import type { FeedStart } from '../../queue/store/types.ts'
import type { Fenced } from '../../store/command.ts'
import { readRecord } from '../../store/records.ts'
import { SESSION_RECORD } from './session-record.ts'

/** Reads the positions at which a session's feed starts, unless the connection no longer owns the session. */
export function readFeedStart(request: Fenced, reader: Reader): FeedStart | 'conflict' {
  const session = readRecord(reader, request.key, SESSION_RECORD)
  const owned =
    session?.attached && session.connection === request.connection && session.incarnation === request.incarnation
  const queue = owned ? readRecord(reader, request.key, QUEUE_RECORD) : null
  if (queue === null || isFeedRevoked(queue)) return 'conflict'
  const { head, tail, window, sentUpTo, limits } = queue
  const { messagesMax, queueQos0 } = limits
  return { type: 'feed', head, tail, window, sentUpTo, messagesMax, queueQos0 }
}
