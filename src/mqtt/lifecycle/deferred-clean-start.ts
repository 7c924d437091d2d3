import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Inbox, InboxHead, InboxKey } from '../../inbox/index.ts'

/** Maximum number of old sessions that wait to be deleted after a Clean Start. Further ones are left to expire. */
const PENDING_MAX = 10_000
const RETRY_MS = 5_000
/**
 * If Clean Start cannot delete a client's old session, the deletion is retried in the background. At most this many are
 * retried at a time.
 */
const SLICE = 64

interface PendingDeletion {
  key: InboxKey
  /** The time at which the client connected with Clean Start, in ms since the Unix epoch. */
  sinceMs: number
  /** Whether the client had no right to delete this session. */
  isProtected(head: InboxHead): boolean | Promise<boolean>
}

/**
 * Clean Start cannot delete a client's old session while the session store has no quorum. This class retries those
 * deletions later. It keeps a session if a client has connected to it in the meantime.
 */
export class DeferredCleanStarts {
  readonly #inbox: Inbox
  readonly #clock: Clock
  readonly #pending = new Map<string, PendingDeletion>()
  readonly #retries: BackgroundTask

  constructor(inbox: Inbox, clock: Clock) {
    this.#inbox = inbox
    this.#clock = clock
    this.#retries = new BackgroundTask(clock, () => this.#retry())
  }

  add(key: InboxKey, isProtected: PendingDeletion['isProtected']): void {
    if (this.#pending.size < PENDING_MAX)
      this.#pending.set(nameOf(key), { key, sinceMs: this.#clock.now(), isProtected })
    this.#retries.wake(RETRY_MS)
  }

  /**
   * Deletes the client's old session if an earlier Clean Start should have deleted it but could not. Call it before
   * resuming a session, so that the old one is never resumed.
   */
  async complete(key: InboxKey): Promise<void> {
    const pending = this.#pending.get(nameOf(key))
    if (pending === undefined) return
    const [head, will] = await Promise.all([this.#inbox.head(key), this.#inbox.will(key)])
    const isOld = head !== null && head.connection === null && (head.detachedAtMs ?? 0) <= pending.sinceMs
    if (isOld && !(await pending.isProtected(head))) {
      // A session that expires publishes its delayed will [MQTT-3.1.2-8]. One with RETAIN is discarded, because it would
      // replace what the client has retained since its Clean Start.
      if (will?.message.retain) await this.#inbox.remove(key, head.incarnation)
      else await this.#inbox.expire(key, head.incarnation, pending.sinceMs)
    }
    if (this.#pending.get(nameOf(key)) === pending) this.#pending.delete(nameOf(key))
  }

  /** Whether an old session of this client still waits to be deleted after a Clean Start. */
  isPending(key: InboxKey): boolean {
    return this.#pending.size > 0 && this.#pending.has(nameOf(key))
  }

  async #retry(): Promise<number | null> {
    await Promise.allSettled([...this.#pending.values()].slice(0, SLICE).map(({ key }) => this.complete(key)))
    return this.#pending.size > 0 ? RETRY_MS : null
  }
}

function nameOf({ tenant, inbox }: InboxKey): string {
  return `${tenant}\0${inbox}`
}
