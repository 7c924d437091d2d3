import { exceeds } from '../../domain/thresholds.ts'
import type { MatchedInbox, SessionWalk, UnlistedSessions } from '../contract.ts'

/**
 * Keeps the sessions that the process's last walk has read. A series of messages to one topic would otherwise spend more time
 * on reading the routes than on QoS 0 delivery. Any change of those routes replaces the topic's entry, and so its sessions.
 */
export class LastWalk {
  #owner: UnlistedSessions | null = null
  #sessions: MatchedInbox[] = []

  /** @param open opens a walk of the stored routes */
  walk(owner: UnlistedSessions, open: () => SessionWalk): SessionWalk {
    if (owner === this.#owner) return replay(this.#sessions)
    const walk = open()
    if (exceeds('keptWalkSubscriptionsMax', owner.subscriptions)) return walk
    const sessions: MatchedInbox[] = []
    return {
      get isDone() {
        return walk.isDone
      },
      next: (limit) => {
        const slice = walk.next(limit)
        sessions.push(...slice)
        if (walk.isDone) [this.#owner, this.#sessions] = [owner, sessions]
        return slice
      },
      close: () => walk.close(),
    }
  }
}

function replay(sessions: readonly MatchedInbox[]): SessionWalk {
  let at = 0
  return {
    get isDone() {
      return at >= sessions.length
    },
    next: (limit) => sessions.slice(at, (at += limit)),
    close: () => {},
  }
}
