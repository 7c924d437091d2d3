import { compareUtf8 } from '../../../base/collections/top-k.ts'
import type { MatchedInbox, SessionWalk, TopicEntry, UnlistedSessions } from '../../../dist/index.ts'
import type { InboxId } from '../../../domain/ids.ts'
import { exceeds } from '../../../domain/thresholds.ts'

/** Whether the copies of a message for a topic's listed sessions are too large to be written at once. */
export function isLargeFanout({ inboxes }: TopicEntry, contentBytes: number): boolean {
  return inboxes.length > 1 && exceeds('broadcastBytesMax', inboxes.length * contentBytes)
}

const sorted = new WeakMap<readonly MatchedInbox[], ListedSessions>()

/** Lets a broadcast walk the sessions that a topic's entry lists. */
export class ListedSessions implements UnlistedSessions {
  readonly #sessions: readonly MatchedInbox[]

  /** Returns one object for each list, so that the messages of a broadcast share its walk. */
  static of(sessions: readonly MatchedInbox[]): ListedSessions {
    if (!sorted.has(sessions)) sorted.set(sessions, new ListedSessions(sessions))
    return sorted.get(sessions)!
  }

  private constructor(sessions: readonly MatchedInbox[]) {
    this.#sessions = sessions.toSorted((a, b) => compareUtf8(a.inbox, b.inbox))
  }

  get subscriptions(): number {
    return this.#sessions.length
  }

  count(qosMin: 0 | 1): number {
    return this.#sessions.filter(({ qos }) => qos >= qosMin).length
  }

  find(inbox: InboxId): MatchedInbox | undefined {
    return this.#sessions.find((session) => session.inbox === inbox)
  }

  walk(): SessionWalk {
    const rest = [...this.#sessions]
    return {
      get isDone(): boolean {
        return rest.length === 0
      },
      next: (limit) => rest.splice(0, limit),
      close: () => {},
    }
  }
}
