/** Merges the pages of several sources into one. The HTTP API and the gRPC service both list clients with it. */
import { compareUtf8 } from '../base/collections/top-k.ts'
import type { InboxHead } from '../inbox/index.ts'
import type { OpenPage, OpenSession } from './lifecycle/open-sessions.ts'

/** The live and persisted state of one client. */
export interface CollectedSession {
  client: string
  /** The client's connection, as reported by the node that it is connected to. */
  open: OpenSession | null
  /** Name of the node that reported the connection. */
  node: string | null
  /** The client's persistent session, as read from the session store. */
  head: InboxHead | null
}

export interface Pages {
  open: readonly { node: string; page: OpenPage }[]
  /** One page of persistent sessions from the session store, or null if the store was not queried. */
  stored: { heads: readonly InboxHead[]; next: string | null } | null
}

/**
 * Builds one page of the session list from a page of stored sessions and each node's page of connected clients. The
 * result ends where the first of those pages ends, because data for later client ids could be missing.
 *
 * The cursor is a client id, so that clients that connect or disconnect between pages cause no repeats or gaps.
 */
export function mergePages({ open, stored }: Pages, limit: number): { known: CollectedSession[]; next: string | null } {
  const known = new Map<string, CollectedSession>()
  const of = (client: string): CollectedSession => {
    return known.getOrInsert(client, { client, open: null, node: null, head: null })
  }
  for (const { node, page } of open) {
    for (const session of page.sessions) addOpen(of(session.client), session, node)
  }
  for (const head of stored?.heads ?? []) of(head.inbox).head = head
  const { items, next } = cutMergedPage(known, [stored?.next ?? null, ...open.map(({ page }) => page.until)], limit)
  return { known: items, next }
}

/**
 * Records a client's connection. Two nodes may both report a client that is moving between them; the newer connection
 * wins.
 */
function addOpen(known: CollectedSession, session: OpenSession, node: string): void {
  if (known.open !== null && known.open.connectedAtMs >= session.connectedAtMs) return
  known.open = session
  known.node = node
}

/**
 * Sorts merged items by key, and cuts them where the first source's page ends, or else after `limit` items.
 * @param ends the last key of each source's page, or null if that source has no more items
 */
export function cutMergedPage<Item>(
  merged: ReadonlyMap<string, Item>,
  ends: readonly (string | null)[],
  limit: number,
): { items: Item[]; next: string | null } {
  const until = ends.filter((end) => end !== null).sort(compareUtf8)[0] ?? null
  const keys = [...merged.keys()].filter((key) => until === null || compareUtf8(key, until) <= 0).sort(compareUtf8)
  return {
    items: keys.slice(0, limit).map((key) => merged.get(key)!),
    next: keys.length > limit ? keys[limit - 1]! : until,
  }
}
