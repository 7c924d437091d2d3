import type { InboxId, TenantId } from '../../domain/ids.ts'
import type { MatchedInbox, SessionWalk, UnlistedSessions } from '../contract.ts'
import { unpackOptions } from '../subscription-options.ts'
import { type MergedInbox, mergeRoute } from './merged-inbox.ts'
import type { RouteTrie } from './trie.ts'

export type OpenWalk = (tenant: TenantId, filters: readonly string[], owner: UnlistedSessions) => SessionWalk

/** The lookup of a route ignores its options. */
const ANY_OPTIONS = unpackOptions(0)

/** The persistent sessions that subscribe to any of `filters`. Each method reads the current routes. */
export class FilterSessions implements UnlistedSessions {
  readonly subscriptions: number
  readonly #trie: RouteTrie
  readonly #tenant: TenantId
  readonly #filters: readonly string[]
  readonly #openWalk: OpenWalk
  /** The results of {@link count}, by its argument. */
  readonly #counts: number[] = []

  constructor(trie: RouteTrie, tenant: TenantId, lists: readonly number[], openWalk: OpenWalk) {
    this.#trie = trie
    this.#tenant = tenant
    this.#filters = lists.map((list) => trie.filterOf(list))
    this.#openWalk = openWalk
    this.subscriptions = lists.reduce((sum, list) => sum + trie.routes.sessions(trie.head(list)), 0)
  }

  count(qosMin: 0 | 1): number {
    if (qosMin === 0 && this.#filters.length === 1) return this.subscriptions
    const heads = () => this.#filters.map((filter) => this.#trie.headOf(this.#tenant, filter))
    return (this.#counts[qosMin] ??= this.#trie.routes.countDistinct(heads(), qosMin))
  }

  find(inbox: InboxId): MatchedInbox | undefined {
    const { routes } = this.#trie
    let session: MergedInbox | undefined
    for (const filter of this.#filters) {
      const id = this.#trie.find(this.#tenant, filter, { kind: 'inbox', inbox, options: ANY_OPTIONS })
      if (routes.isSession(id)) session = mergeRoute(session, inbox, filter, routes.incarnation(id), routes.detail(id))
    }
    return session
  }

  walk(): SessionWalk {
    return this.#openWalk(this.#tenant, this.#filters, this)
  }
}
