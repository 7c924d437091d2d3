import type { TenantId } from '../../../domain/ids.ts'
import { Wait } from '../waiting/wait.ts'
import type { Broadcast } from './broadcast.ts'

interface Waiter {
  readonly arrival: number
  readonly resume: () => void
}

interface Topic {
  /** The latest broadcast on the topic, until it ends. */
  holder: Broadcast | null
  /** In the order of their arrival. */
  readonly waiters: Waiter[]
}

/**
 * Makes a message wait for a broadcast on its topic, from any publisher in this process. Subscribers and the retained
 * store then agree on the topic's order. The waiting messages go on in the order of their arrival.
 */
export class BroadcastTopics {
  readonly #topics = new Map<string, Topic>()

  /** Returns the broadcast that has the topic, or null. Hot path. */
  holderOf(tenant: TenantId, name: string): Broadcast | null {
    return this.#topics.size === 0 ? null : (this.#topics.get(keyOf(tenant, name))?.holder ?? null)
  }

  /**
   * Returns what a message must wait for, or null. Hot path.
   * @param mayJoin true if the message can join the broadcast that has the topic
   * @param arrival its number among the queued publishes
   */
  obstacle(tenant: TenantId, name: string, mayJoin: boolean, arrival: number): Wait | null {
    const topic = this.#topics.size === 0 ? undefined : this.#topics.get(keyOf(tenant, name))
    if (topic === undefined) return null
    const { holder, waiters } = topic
    if ((holder === null || mayJoin) && arrival <= (waiters[0]?.arrival ?? arrival)) return null
    return new Wait('broadcast', (resume) => {
      const waiter = { arrival, resume }
      waiters.splice(waiters.findLastIndex((each) => each.arrival <= arrival) + 1, 0, waiter)
      return () => void (waiters.includes(waiter) && waiters.splice(waiters.indexOf(waiter), 1))
    })
  }

  /** Returns the broadcast that had the topic before, if it has not ended. */
  take(tenant: TenantId, name: string, holder: Broadcast): Broadcast | null {
    const key = keyOf(tenant, name)
    const topic = this.#topics.get(key) ?? { holder: null, waiters: [] }
    const before = topic.holder
    topic.holder = holder
    this.#topics.set(key, topic)
    return before
  }

  /** Frees the topics of a broadcast, and lets their waiters go on. */
  release(tenant: TenantId, names: Iterable<string>, holder: Broadcast): void {
    const keys = Array.from(names, (name) => keyOf(tenant, name))
    const freed = keys.filter((key) => this.#topics.get(key)?.holder === holder)
    for (const key of freed) this.#topics.get(key)!.holder = null
    const moving = new Set(freed.flatMap((key) => this.#topics.get(key) ?? []))
    for (let topic = nextToMove(moving); topic !== null; topic = nextToMove(moving)) {
      const { arrival, resume } = topic.waiters.shift()!
      resume()
      // It could not join the topic's new broadcast, and the others stay behind it.
      if (topic.holder !== null && topic.waiters[0]?.arrival === arrival) moving.delete(topic)
    }
    for (const key of freed) if (this.#topics.get(key)?.holder === null) this.#topics.delete(key)
  }
}

/** Returns the topic with the earliest waiter, among those that are free or whose broadcast can be joined. */
function nextToMove(topics: Iterable<Topic>): Topic | null {
  let next: Topic | null = null
  for (const topic of topics) {
    const [waiter] = topic.waiters
    if (waiter === undefined || topic.holder?.isOpen === false) continue
    if (next === null || waiter.arrival < next.waiters[0]!.arrival) next = topic
  }
  return next
}

function keyOf(tenant: TenantId, topic: string): string {
  return `${tenant}\0${topic}`
}
