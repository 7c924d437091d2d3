import type { TenantId } from '../../../model/ids.ts'
import { Wait } from '../waiting/wait.ts'

interface Waiter {
  readonly arrival: number
  readonly resume: () => void
}

interface Topic<Holder> {
  /** The latest broadcast on the topic, until it ends. */
  holder: Holder | null
  /** In the order of their arrival. */
  readonly waiters: Waiter[]
}

/**
 * Makes a message wait for a broadcast on its topic, whoever publishes it in this process. Subscribers and the retained
 * store then agree on the topic's order. The waiting messages go on in the order of their arrival.
 */
export class BroadcastTopics<Holder> {
  readonly #topics = new Map<string, Topic<Holder>>()

  /**
   * Returns what a message must wait for, or null. Hot path.
   * @param own the broadcast that the message may join
   * @param arrival its number among the queued publishes
   */
  obstacle(tenant: TenantId, name: string, own: Holder | null, arrival: number): Wait | null {
    const topic = this.#topics.size === 0 ? undefined : this.#topics.get(keyOf(tenant, name))
    if (topic === undefined) return null
    const { holder, waiters } = topic
    if ((holder === null || holder === own) && arrival <= (waiters[0]?.arrival ?? arrival)) return null
    return new Wait('broadcast', (resume) => {
      const waiter = { arrival, resume }
      waiters.splice(waiters.findLastIndex((each) => each.arrival <= arrival) + 1, 0, waiter)
      return () => void (waiters.includes(waiter) && waiters.splice(waiters.indexOf(waiter), 1))
    })
  }

  /** Returns the broadcast that had the topic before, if it has not ended. */
  take(tenant: TenantId, name: string, holder: Holder): Holder | null {
    const key = keyOf(tenant, name)
    const topic = this.#topics.get(key) ?? { holder: null, waiters: [] }
    const before = topic.holder
    topic.holder = holder
    this.#topics.set(key, topic)
    return before
  }

  /** Frees the topics of a broadcast. `first` runs before their waiters, because its messages may have arrived earlier. */
  release(tenant: TenantId, names: Iterable<string>, holder: Holder, first: () => void): void {
    const keys = Array.from(names, (name) => keyOf(tenant, name))
    const freed = keys.filter((key) => this.#topics.get(key)?.holder === holder)
    for (const key of freed) this.#topics.get(key)!.holder = null
    first()
    for (const key of freed) {
      const topic = this.#topics.get(key)
      while (topic?.holder === null && topic.waiters.length > 0) topic.waiters.shift()!.resume()
      if (topic?.holder === null) this.#topics.delete(key)
    }
  }
}

function keyOf(tenant: TenantId, topic: string): string {
  return `${tenant}\0${topic}`
}
