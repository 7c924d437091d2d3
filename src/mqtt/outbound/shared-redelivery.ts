import { remainingExpirySeconds } from '../../base/message.ts'
import type { Connection } from '../connection/connection.ts'
import { mayRepeat, type UnackedSharedMessage } from '../session/shared-inflight.ts'

/**
 * Retry delay for a failed redelivery, for example on a partitioned node. The publisher already has its
 * acknowledgement, so the message must not be dropped.
 */
const RETRY_MS = 1_000

/** Redelivers a clean session's unacknowledged shared-subscription messages to other members of the group. */
export function redeliverShared(connection: Connection, unfinished: readonly UnackedSharedMessage[]): void {
  const { front, tenant, clientId } = connection
  for (const each of unfinished) {
    const { topic, qos } = each.message
    const expirySeconds = remainingExpirySeconds(each.message, front.clock.now())
    if (expirySeconds === 0) {
      connection.dropped(1, 'expired', topic, qos)
      continue
    }
    front.router.redeliver(each, expirySeconds, (error) => {
      if (error === null) return
      if (mayRepeat(error, qos) && !front.stopping())
        front.clock.after(RETRY_MS, () => redeliverShared(connection, [each]))
      else front.events.drop('unroutable', tenant, clientId, topic, qos)
    })
  }
}
