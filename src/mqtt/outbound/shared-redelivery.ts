import { remainingExpirySeconds } from '../../base/message.ts'
import type { Connection } from '../connection/connection.ts'
import { mayRepeat, type Unfinished } from '../session/shared-inflight.ts'

/** A node that is cut off knows nobody to pass anything on to: it tries again, for the message was acknowledged. */
const AGAIN_MS = 1_000

/** Other members of its shared groups get what a client without a session has left unfinished. */
export function passOn(connection: Connection, unfinished: readonly Unfinished[]): void {
  const { front, tenant, clientId } = connection
  for (const each of unfinished) {
    const { topic, qos } = each.message
    const expirySeconds = remainingExpirySeconds(each.message, front.clock.now())
    if (expirySeconds === 0) {
      connection.dropped(1, 'expired', topic, qos)
      continue
    }
    front.router.passOn(each, expirySeconds, (error) => {
      if (error === null) return
      if (mayRepeat(error, qos) && !front.stopping()) front.clock.after(AGAIN_MS, () => passOn(connection, [each]))
      else front.events.drop('unroutable', tenant, clientId, topic, qos)
    })
  }
}
