/**
 * Reads the persistent sessions of a broadcast from the stored routes, in the order of their names. A walk yields the
 * subscriptions as they were when it began, so a broadcast has the receivers that an ordinary message would have had.
 *
 * That order has three uses. A key is a position that no change of the routes invalidates. The subscriptions of a session
 * that several filters match are adjacent, so they merge without a table. And the session store has the same order, so a
 * slice belongs to one range, and reads and writes neighbouring records.
 */

import { asBuffer } from '../../base/bytes/binary.ts'
import { unpooled } from '../../base/bytes/unpooled.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { MatchedInbox, SessionWalk } from '../contract.ts'
import { incarnationOf, optionsOf, sessionBounds } from '../store/schema.ts'
import { FilterHistory, type HistoryMark, type RouteValue } from './filter-history.ts'
import { type MergedInbox, mergeRoute } from './merged-inbox.ts'
import { isSessionInbox } from './routes.ts'

/** Visits this node's stored routes within `bounds` in key order, for as long as `visit` returns true. */
export type ScanRoutes = (bounds: Bounds, visit: (key: Uint8Array, value: Uint8Array) => boolean) => void

const NOT_ASCII = /[\x80-\xff]/

interface StoredRoute {
  /** The bytes of the session's name as Latin-1, which sorts like the keys. */
  order: string
  /** Null if the session had no such subscription when the walk began. */
  value: RouteValue | null
}

/** One filter's part of a walk. */
interface Source {
  readonly filter: string
  readonly bounds: { start: Uint8Array; end: Uint8Array }
  readonly history: FilterHistory
  readonly mark: HistoryMark
  /** The `order` of the last route that was read, or null if none is left. */
  after: string | null
  /** The routes that were read ahead. The next one is last. */
  routes: StoredRoute[]
}

/** The histories of the filters that have open walks. */
export class WalkedFilters {
  readonly #histories = new Map<string, FilterHistory>()

  get isEmpty(): boolean {
    return this.#histories.size === 0
  }

  /** Must be called for each change of a persistent session's route. `before` is null if the route is new. */
  record(tenant: TenantId, filter: string, inbox: InboxId, before: RouteValue | null): void {
    this.#histories.get(`${tenant}\0${filter}`)?.record(Buffer.from(inbox).toString('latin1'), before)
  }

  open(tenant: TenantId, filters: readonly string[], scan: ScanRoutes): SessionWalk {
    const sources = filters.map((filter): Source => {
      const history = this.#histories.get(`${tenant}\0${filter}`) ?? new FilterHistory()
      this.#histories.set(`${tenant}\0${filter}`, history)
      const { start, end } = sessionBounds(tenant, filter)
      const bounds = { start: unpooled(start), end: unpooled(end) }
      return { filter, bounds, history, mark: history.mark(), after: '', routes: [] }
    })
    return new StoredSessionWalk(sources, scan, () => {
      for (const { filter, history, mark } of sources.splice(0)) {
        history.release(mark)
        if (history.isUnused) this.#histories.delete(`${tenant}\0${filter}`)
      }
    })
  }
}

export class StoredSessionWalk implements SessionWalk {
  readonly #sources: readonly Source[]
  /** The sources that have routes left. The one with the lowest name is last. Null before the first slice. */
  #open: Source[] | null = null
  readonly #scan: ScanRoutes
  readonly close: () => void

  constructor(sources: readonly Source[], scan: ScanRoutes, close: () => void) {
    this.#sources = sources
    this.#scan = scan
    this.close = close
  }

  get isDone(): boolean {
    return this.#open?.length === 0
  }

  next(limit: number): MatchedInbox[] {
    this.#open ??= this.#sources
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
        const { value } = source.routes.pop()!
        if (value !== null) session = mergeRoute(session, inbox, source.filter, value.incarnation, value.options)
        if (this.#fill(source, limit)) insertSorted(open, source)
      }
      if (session !== undefined && isSessionInbox(inbox)) sessions.push(session)
    }
    return sessions
  }

  /** Reads ahead if the source has no route in memory. Returns false at its end. */
  #fill(source: Source, limit: number): boolean {
    const { after, bounds, history, mark } = source
    if (source.routes.length > 0 || after === null) return source.routes.length > 0
    const start = after === '' ? bounds.start : Buffer.concat([bounds.start, Buffer.from(`${after}\0`, 'latin1')])
    let routes: StoredRoute[] = []
    this.#scan({ start, end: bounds.end }, (key, stored) => {
      const order = asBuffer(key).toString('latin1', bounds.start.length)
      return routes.push({ order, value: { incarnation: incarnationOf(stored), options: optionsOf(stored) } }) < limit
    })
    const changed = history.sessionsAfter(after, limit)
    if (changed.length > 0) {
      const current = new Map(routes.map(({ order, value }) => [order, value]))
      const names = [...new Set([...current.keys(), ...changed])].sort().slice(0, limit)
      routes = names.map((order) => ({ order, value: history.valueAt(mark, order, current.get(order) ?? null) }))
    }
    source.after = routes.length < limit ? null : routes.at(-1)!.order
    source.routes = routes.reverse()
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
