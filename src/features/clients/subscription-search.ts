import type { Static } from '@sinclair/typebox'
import { compareUtf8 } from '../../base/collections/top-k.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import { type Inbox, type InboxHead, type InboxSubscription, isSessionName } from '../../inbox/index.ts'
import {
  clientAt,
  filterAt,
  pageOfSubscriptions,
  positionAfter,
  type SubscriptionQuery,
  subscriptionMatcher,
  toClientSubscription,
} from '../../mqtt/subscription-page.ts'
import type { DiagnosticsClient } from '../diagnostics/service/client.ts'
import type { ALL_SUBSCRIPTIONS } from './schemas.ts'
import { keyOf } from './sessions.ts'

/** Offline sessions whose subscriptions are read concurrently, and the maximum number of such batches for one page. */
const BATCH_SESSIONS = 50
const BATCHES_MAX = 40
/** A batch ends with the session that reaches this many subscriptions, because they are all in memory together. */
const BATCH_SUBSCRIPTIONS = 2_000
export const NODE_DEADLINE_MS = 5_000

export type StoredSessions = Pick<Inbox, 'head' | 'list' | 'subscriptionPage'>

export type FoundSubscriptions = Static<typeof ALL_SUBSCRIPTIONS>

function firstBatch(heads: readonly InboxHead[]): InboxHead[] {
  const batch: InboxHead[] = []
  let subscriptions = 0
  for (const head of heads) {
    batch.push(head)
    subscriptions += head.subscriptions
    if (subscriptions >= BATCH_SUBSCRIPTIONS) break
  }
  return batch
}

/** Lists the subscriptions of all of a tenant's sessions. Each node scans its connections, and this node the offline sessions. */
export class SubscriptionSearch {
  readonly #nodes: DiagnosticsClient
  readonly #inbox: StoredSessions

  constructor(nodes: DiagnosticsClient, inbox: StoredSessions) {
    this.#nodes = nodes
    this.#inbox = inbox
  }

  /**
   * Returns one page, which may be short or empty and still have a next one.
   * @param checkpoint awaited between batches, to let other work run
   */
  async list(tenant: TenantId, query: SubscriptionQuery, checkpoint: () => Promise<void>): Promise<FoundSubscriptions> {
    const request = { tenant, ...query, after: Buffer.from(query.after, 'base64url').toString() }
    const matches = subscriptionMatcher(request)
    const select = (client: string, each: InboxSubscription) =>
      matches(client, each.filter) ? toClientSubscription(client, each) : null
    const [{ answers, silent }, offline] = await Promise.all([
      this.#nodes.all((stub) => stub.searchSubscriptions(request), { deadlineMs: NODE_DEADLINE_MS }),
      scanOffline(this.#inbox, { ...request, until: null, select, checkpoint }),
    ])
    const rows = [
      ...offline.found.map((row) => ({ node: null, ...row })),
      ...answers.flatMap(({ node, answer }) => answer.subscriptions.map((row) => ({ node: node.name, ...row }))),
    ]
    const end = firstEnd([offline.until, ...answers.map(({ answer }) => answer.until)])
    const { subscriptions, until } = pageOfSubscriptions(rows, query.limit, end)
    return {
      subscriptions: subscriptions.map(({ clientId, node, subscription }) => ({
        client: clientId,
        node,
        ...subscription,
      })),
      next: until === null ? null : Buffer.from(until).toString('base64url'),
      silent,
    }
  }
}

/** Returns the position at which the first of several pages ends, or null if all of them are complete. */
export function firstEnd(ends: readonly (string | null)[]): string | null {
  return ends.filter((end) => end !== null).sort(compareUtf8)[0] ?? null
}

interface OfflineScan<Row> {
  tenant: TenantId
  after: string
  limit: number
  /** The position beyond which no row is needed, or null. */
  until: string | null
  /** Returns null to leave a subscription out. It must leave out those up to `after`. */
  select(client: string, subscription: InboxSubscription): Row | null
  checkpoint(): Promise<void>
}

/**
 * Scans the subscriptions of offline sessions in a bounded step. `until` is where it ended, or null at the end. Only the
 * first `limit + 1` rows in order have no gaps, so pass them to `pageOfSubscriptions` with the same limit.
 */
export async function scanOffline<Row>(
  inbox: StoredSessions,
  { tenant, select, checkpoint, ...query }: OfflineScan<Row>,
): Promise<{ found: Row[]; until: string | null }> {
  const found: Row[] = []
  // A session that has more rows than a page ends that page, so the rest of it is not read.
  const read = async (head: InboxHead | null, after = '') => {
    if (head === null || head.connection !== null || head.subscriptions === 0) return
    for (let page = { after, limit: query.limit + 1 }, rows = 0; rows <= query.limit;) {
      const { subscriptions, hasMore } = await inbox.subscriptionPage(head, page)
      for (const each of subscriptions) {
        const row = select(head.inbox, each)
        if (row === null) continue
        found.push(row)
        rows++
      }
      if (!hasMore) return
      page = { after: subscriptions.at(-1)!.filter, limit: BATCH_SUBSCRIPTIONS }
    }
  }
  const isNeeded = (client: string) => query.until === null || compareUtf8(positionAfter(client), query.until) < 0
  let after: string | null = clientAt(query.after)
  // The previous page may have ended within this client's subscriptions.
  const filter = filterAt(query.after)
  if (filter !== null && isSessionName(after)) await read(await inbox.head(keyOf(tenant, after)), filter)
  if (found.length > query.limit) return { found, until: positionAfter(after) }
  let batches = 0
  do {
    const cursor = after === '' ? {} : { after: after as InboxId }
    const { heads, next } = await inbox.list(tenant, { limit: BATCH_SESSIONS, detached: true, ...cursor })
    const batch = firstBatch(heads)
    await Promise.all(batch.map((head) => read(head)))
    await checkpoint()
    after = batch.length < heads.length ? batch.at(-1)!.inbox : (next as string | null)
  } while (after !== null && isNeeded(after) && found.length < query.limit && ++batches < BATCHES_MAX)
  return { found, until: after === null ? null : positionAfter(after) }
}
