import { isTemporary } from '../../base/errors.ts'
import { sleep } from '../../base/time/clock.ts'
import type { InboxLimits } from '../../inbox/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import { queueLimitsOf } from '../subscriptions/session-routes.ts'

/** Maximum updates in flight, so that a change for a million sessions does not delay messages. */
const IN_FLIGHT_MAX = 64
const RETRY_MS = 1_000

const STORED = ['queueMessagesMax', 'queueBytesMax', 'queueDropPolicy'] as const

/**
 * Returns the limits of a client's queue, with what it needs to follow changes while the client is offline.
 * @param atMs the time up to which the client's settings are known to be current
 */
export function sessionLimitsOf(
  { auth }: Dependencies<'auth'>,
  { session, socket }: ClientInfo,
  atMs: number,
): InboxLimits {
  const limits = queueLimitsOf(session.settings!)
  const { expirySeconds, cleanStart } = session.agreement!
  // The origin also names the provider of the session's user. A resumed session holds messages even without an expiry.
  if (expirySeconds > 0 || !cleanStart)
    limits.origin = { source: auth.offlineLimits?.sourceOf(socket.listener, session.identity!) ?? '', atMs }
  return limits
}

/** Stores changed limits in the queues of connected sessions. A queue that is enlarged before a deployment needs no reconnect. */
export class QueueLimitUpdates {
  readonly #deps: Dependencies<'auth' | 'inbox' | 'clock'>
  readonly #waiting = new Set<ClientInfo>()
  #inFlight = 0

  constructor(deps: Dependencies<'auth' | 'inbox' | 'clock'>) {
    this.#deps = deps
  }

  /** Updates a client's queue if its limits differ from those in `before`. */
  check(client: ClientInfo, before: TenantSettings): void {
    const now = client.session.settings!
    if (now === before || !client.persistent || STORED.every((name) => before[name] === now[name])) return
    this.#waiting.add(client)
    if (this.#inFlight < IN_FLIGHT_MAX) void this.#run()
  }

  async #run(): Promise<void> {
    const { inbox, clock } = this.#deps
    this.#inFlight++
    for (const client of this.#waiting) {
      this.#waiting.delete(client)
      try {
        await inbox.setLimits(client.owner!, sessionLimitsOf(this.#deps, client, 0))
      } catch (error) {
        if (!isTemporary(error) || client.session.state !== 'open') continue
        await sleep(clock, RETRY_MS)
        this.#waiting.add(client)
      }
    }
    this.#inFlight--
  }
}
