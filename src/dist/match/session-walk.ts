/**
 * Reads the persistent sessions of a broadcast from the stored routes, in the order of their names.
 *
 * That order has three uses. A key is a position that no change of the routes invalidates. The subscriptions of a session
 * that several filters match are adjacent, so they merge without a table. And the session store has the same order, so a
 * slice belongs to one range, and reads and writes neighbouring records.
 */

import { asBuffer } from '../../base/bytes/binary.ts'
import { keyAfter } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { InboxId, TenantId } from '../../model/ids.ts'
import type { MatchedInbox, SessionWalk } from '../contract.ts'
import { incarnationOf, optionsOf, sessionBounds } from '../store/schema.ts'
import { type MergedInbox, mergeRoute } from './merged-inbox.ts'
import { isSessionInbox } from './routes.ts'

/** Visits this node's stored routes within `bounds` in key order, for as long as `visit` returns true. */
export type ScanRoutes = (bounds: Bounds, visit: (key: Uint8Array, value: Uint8Array) => boolean) => void

const NOT_ASCII = /[\x80-\xff]/

interface StoredRoute {
  /** The bytes of the session's name as Latin-1, which sorts like the keys. */
  order: string
  incarnation: number
  options: number
}

/** One filter's part of a walk. */
interface Source {
  readonly filter: string
  readonly prefixBytes: number
  /** The keys that have not been read yet, or null if there are none. */
  unread: Required<Bounds> | null
  /** The routes that were read ahead. The next one is last. */
  routes: StoredRoute[]
  /** The sessions that have subscribed since the walk began. They get the retained message instead. */
  readonly late: Set<string>
}

export class StoredSessionWalk implements SessionWalk {
  readonly #sources = new Map<string, Source>()
  /** The sources that have routes left. The one with the lowest name is last. Null before the first slice. */
  #open: Source[] | null = null
  readonly #scan: ScanRoutes
  readonly close: () => void

  constructor(tenant: TenantId, filters: readonly string[], scan: ScanRoutes, close: () => void) {
    this.#scan = scan
    this.close = close
    for (const filter of filters) {
      const unread = sessionBounds(tenant, filter)
      this.#sources.set(filter, { filter, prefixBytes: unread.start.length, unread, routes: [], late: new Set() })
    }
  }

  get isDone(): boolean {
    return this.#open?.length === 0
  }

  /** Called for each new subscription of the tenant's persistent sessions. */
  subscribed(filter: string, inbox: InboxId): void {
    this.#sources.get(filter)?.late.add(inbox)
  }

  next(limit: number): MatchedInbox[] {
    this.#open ??= [...this.#sources.values()]
      .filter((source) => this.#fill(source, limit))
      .sort((a, b) => (nextName(a) < nextName(b) ? 1 : -1))
    const open = this.#open
    const sessions: MatchedInbox[] = []
    for (let left = limit; left > 0 && open.length > 0; left--) {
      const order = nextName(open.at(-1)!)
      const inbox = (NOT_ASCII.test(order) ? Buffer.from(order, 'latin1').toString() : order) as InboxId
      let session: MergedInbox | undefined
      while (open.length > 0 && nextName(open.at(-1)!) === order) {
        const source = open.pop()!
        const { incarnation, options } = source.routes.pop()!
        if (!source.late.has(inbox)) session = mergeRoute(session, inbox, source.filter, incarnation, options)
        if (this.#fill(source, limit)) insertSorted(open, source)
      }
      if (session !== undefined && isSessionInbox(inbox)) sessions.push(session)
    }
    return sessions
  }

  /** Reads ahead if the source has no route in memory. Returns false at its end. */
  #fill(source: Source, limit: number): boolean {
    const { unread, routes, prefixBytes } = source
    if (routes.length > 0 || unread === null) return routes.length > 0
    source.unread = null
    this.#scan(unread, (key, value) => {
      const order = asBuffer(key).toString('latin1', prefixBytes)
      if (routes.push({ order, incarnation: incarnationOf(value), options: optionsOf(value) }) < limit) return true
      source.unread = { start: keyAfter(key), end: unread.end }
      return false
    })
    routes.reverse()
    return routes.length > 0
  }
}

function nextName({ routes }: Source): string {
  return routes[routes.length - 1]!.order
}

function insertSorted(open: Source[], source: Source): void {
  let at = open.length
  while (at > 0 && nextName(open[at - 1]!) < nextName(source)) open[at] = open[--at]!
  open[at] = source
}
