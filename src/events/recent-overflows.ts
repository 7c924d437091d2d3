/** When this many queues are counted, only the tenth with the most drops is kept. */
const QUEUES_MAX = 1_000
/** A longer client id is cut, because a log line shows no more of it. */
const NAME_CHARACTERS_MAX = 257

export interface Overflow {
  tenant: string
  /** The client id, the shared subscription, or `$connector/NAME`. */
  clientId: string
  count: number
}

/** Counts each full queue's drops until the next log period, so that the log can name the queues that lost most. */
export class RecentOverflows {
  #queues = new Map<string, Overflow>()

  add(tenant: string, owner: string, count: number): void {
    const clientId = owner.slice(0, NAME_CHARACTERS_MAX)
    const key = `${tenant}\0${clientId}`
    const known = this.#queues.get(key)
    if (known !== undefined) known.count += count
    else this.#queues.set(key, { tenant, clientId, count })
    if (this.#queues.size >= QUEUES_MAX) this.#queues = new Map(this.#highest(QUEUES_MAX / 10))
  }

  /** Returns the queues with the most drops, and starts a new period. */
  take(limit: number): Overflow[] {
    const highest = this.#highest(limit)
    this.#queues.clear()
    return highest.map(([, overflow]) => overflow)
  }

  #highest(limit: number): [string, Overflow][] {
    return [...this.#queues].sort((a, b) => b[1].count - a[1].count).slice(0, limit)
  }
}
