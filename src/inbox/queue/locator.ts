import { crossed, thresholds } from '../../domain/thresholds.ts'
import type { InboxRanges } from '../ranges.ts'
import type { InboxRef } from '../store/command.ts'
import type { InboxQueryResult } from '../store/tables.ts'
import type { Location } from './store/types.ts'

/** A request to find the nodes that a persistent session's client, or a shared group's members, are connected to. */
export interface Lookup extends InboxRef {
  /**
   * Called just before the session store is queried for the node that the client is connected to. The result will
   * reflect every write that was acknowledged before this call.
   */
  reading(): void
  /**
   * Called once with the result of the lookup: the node that the session's client is connected to, or the nodes of a
   * shared group's members. `location` is null if the session store did not respond in time.
   */
  located(location: Location | null): void
}

/**
 * Timeout of one query for the node that a persistent session's client is connected to. It is short, so that a QoS 0
 * message does not wait long for a range that is electing a leader or has no quorum.
 */
const DEADLINE_MS = 1_000

/**
 * Finds the node that a session's client or a shared group's member is connected to. Nothing is cached: each result
 * comes from a linearizable read that starts after the request. The lookups of one event loop turn share one query per
 * range.
 *
 * The linearizable read can time out during an election or a slow merge. The lookup then falls back to the possibly
 * stale state of the nearest replica.
 */
export class Locator {
  readonly #ranges: InboxRanges
  readonly #defer: (callback: () => void) => void
  readonly #onResponse: () => void
  #requested: Lookup[] = []

  /**
   * @param onResponse called after each batch of session lookups, once every lookup in the batch has been given its
   * result
   */
  constructor(ranges: InboxRanges, defer: (callback: () => void) => void, onResponse: () => void) {
    this.#ranges = ranges
    this.#defer = defer
    this.#onResponse = onResponse
  }

  locate(lookup: Lookup): void {
    if (this.#requested.push(lookup) === 1) this.#defer(() => this.#flush())
  }

  #flush(): void {
    const byRange = new Map<string, Lookup[]>()
    for (const lookup of this.#requested.splice(0)) {
      const range = this.#rangeOf(lookup.key)
      const batch = byRange.get(range)
      if (batch === undefined) byRange.set(range, [lookup])
      else batch.push(lookup)
    }
    const size = thresholds.locateBatchMax
    for (const lookups of byRange.values()) {
      if (lookups.length > size) crossed('locateBatchMax')
      for (let i = 0; i < lookups.length; i += size) this.#query(lookups.slice(i, i + size))
    }
  }

  /**
   * Returns the id of the range that probably contains `key`. The id is used only to batch session lookups, so a stale
   * one is harmless: each query is still routed by its key.
   */
  #rangeOf(key: Uint8Array): string {
    return this.#ranges.leader(key) === '' ? '' : this.#ranges.locate(key).id
  }

  #query(lookups: readonly Lookup[], linearizable = true): void {
    for (const lookup of lookups) lookup.reading()
    const [first, ...others] = lookups.map(({ key, incarnation }) => ({ key, incarnation }))
    const { key, incarnation } = first!
    const options = { deadlineMs: DEADLINE_MS, linearizable, here: !linearizable }
    this.#ranges.query(key, { type: 'qos0', key, incarnation, others }, options).then(
      (response) => {
        const locations = locationsIn(response)
        for (const [i, lookup] of lookups.entries()) {
          const location = locations[i] ?? null
          // The response has no result for this session, so query it separately. A split has moved it to another
          // range.
          if (location === null) this.#query([lookup], linearizable)
          // Trust "session does not exist" only from a linearizable read. A lagging replica may not know a new session
          // yet, and the caller would then wrongly remove that session's subscriptions from the routing table.
          else lookup.located(location === 'absent' && !linearizable ? null : location)
        }
        this.#onResponse()
      },
      () => {
        if (linearizable) return this.#query(lookups, false)
        for (const lookup of lookups) lookup.located(null)
        this.#onResponse()
      },
    )
  }
}

function locationsIn(response: InboxQueryResult): (Location | null)[] {
  if (response === 'absent') return [response]
  if (response !== null && typeof response === 'object' && 'type' in response) {
    if (response.type === 'locations') return response.locations
    if (response.type === 'online') {
      return [{ queue: response.queue, receivers: response.nodes.map((node) => ({ inbox: node, node, after: 0 })) }]
    }
  }
  return [{ queue: response === 'queue', receivers: [] }]
}
