import type { Output } from '../../api/schema.ts'
import { formatEventTime } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import { NO_EXPIRY } from '../../domain/message.ts'
import { type Inbox, type InboxKey, isSessionName } from '../../inbox/index.ts'
import { showStoredMessage, toStoredMessage } from '../messages/proto.ts'
import type { WILL } from './schemas.ts'

export type WillView = Output<typeof WILL>

/** Reads the wills of clients, which the session store keeps for clean sessions too. */
export class SessionWills {
  readonly #inbox: Pick<Inbox, 'will'>
  readonly #clock: Clock

  constructor(inbox: Pick<Inbox, 'will'>, clock: Clock) {
    this.#inbox = inbox
    this.#clock = clock
  }

  /** Without `payload`, the payload and the properties are omitted. */
  async show(key: InboxKey, payload: boolean): Promise<WillView> {
    const will = isSessionName(key.inbox) ? await this.#inbox.will(key) : null
    if (will === null) return { known: true, will: null }
    const message = showStoredMessage(toStoredMessage(will.message, this.#clock, payload), payload)
    // A will's expiry interval starts only when it is published.
    if (will.message.expirySeconds !== NO_EXPIRY) message.expirySeconds = will.message.expirySeconds
    const dueAt = will.dueMs === 0 ? null : formatEventTime(this.#clock, will.dueMs)
    return { known: true, will: { message, delaySeconds: will.delaySeconds, dueAt } }
  }
}
