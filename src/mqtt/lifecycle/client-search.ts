/** Filters and ranks the connections of one node. It reads their existing counters, so it adds no cost to a message. */
import { compareUtf8 } from '../../base/collections/top-k.ts'
import type { ClientFilter } from '../../rpc/generated/diagnostics.ts'

/** The properties of a connection or a stored session that a {@link ClientFilter} tests. */
interface Searchable {
  client: string
  user: string
  address: string
  protocol: number
  persistent: boolean
}

export interface Ranked {
  client: string
  score: number
}

export function clientMatcher({ text, user, protocol, persistent }: ClientFilter): (client: Searchable) => boolean {
  const wanted = text.toLowerCase()
  const contains = (value: string) => value.toLowerCase().includes(wanted)
  return (each) =>
    (user === null || each.user === user) &&
    (protocol === null || each.protocol === protocol) &&
    (persistent === null || each.persistent === persistent) &&
    (wanted === '' || contains(each.client) || contains(each.user) || contains(each.address))
}

/** Orders by descending score, then by client id. */
export function byScore(a: Ranked, b: Ranked): number {
  return b.score - a.score || compareUtf8(a.client, b.client)
}

/**
 * Keeps the `limit` items with the highest scores among those added, and ignores scores of 0 or less. It holds at most
 * `2 * limit` items at a time.
 */
export class Ranking<Item extends Ranked> {
  readonly #limit: number
  #kept: Item[] = []
  #last: Item | undefined

  constructor(limit: number) {
    this.#limit = limit
  }

  add(item: Item): void {
    if (item.score <= 0 || (this.#last !== undefined && byScore(item, this.#last) > 0)) return
    if (this.#kept.push(item) >= this.#limit * 2) this.finish()
  }

  /** Returns the highest scores, in descending order. */
  finish(): Item[] {
    this.#kept = this.#kept.sort(byScore).slice(0, this.#limit)
    this.#last = this.#kept[this.#limit - 1]
    return this.#kept
  }
}
