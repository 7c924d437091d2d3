/** Follows the cursor of an operation that responds in pages. */
import type { Operation, Result } from '../api-client/client.ts'
import { apiRequest, type CliApiRequest } from './api-client.ts'
import type { NodeFlags } from './target.ts'

/** The operations whose response has a cursor. */
export type Paged = { [Name in Operation]: Result<Name> extends { next: string | null } ? Name : never }[Operation]

/** The fields of a page that hold a list. */
export type ListField<Name extends Paged> = {
  [Field in keyof Result<Name>]-?: Result<Name>[Field] extends readonly unknown[] ? Field : never
}[keyof Result<Name>]

export interface Paging<Name extends Paged, Field = ListField<Name>> {
  /** The field of a page that holds its items. */
  items?: Field
  /** Ends the listing at this many `items`, by lowering the `limit` of the last request. */
  itemsMax?: number
  /** Sends the request for one page, instead of `apiRequest`. */
  send?: (flags: NodeFlags, name: Name, request: CliApiRequest<Name>) => Promise<Result<Name>>
}

/** What the pager reads of a request. */
interface PageRequest {
  query?: { limit?: number }
  body?: object
}

/**
 * Yields the pages of an operation, and fetches each only when it is asked for.
 * @param first the request for the first page, whose `limit` is the page size. The others repeat it with the cursor as
 * `after`, which goes in the body if the request has one, and otherwise in the query.
 */
export async function* apiPages<Name extends Paged>(
  flags: NodeFlags,
  name: Name,
  first: CliApiRequest<Name>,
  { items, itemsMax = Number.POSITIVE_INFINITY, send = apiRequest }: NoInfer<Paging<Name>> = {},
): AsyncGenerator<Result<Name>> {
  const { query, body } = first as PageRequest
  let cursor = {}
  for (let left = itemsMax; left > 0;) {
    const size = query?.limit === undefined ? {} : { limit: Math.min(query.limit, left) }
    const changed = body === undefined ? { query: { ...query, ...size, ...cursor } } : { body: { ...body, ...cursor } }
    const page = await send(flags, name, { ...first, ...changed })
    yield page
    const after = nextOf(page)
    if (after === null) return
    cursor = { after }
    if (items !== undefined) left -= (page[items] as unknown[]).length
  }
}

/** Fetches the pages of a list, and joins their items. `next` is not null if `itemsMax` has ended the listing. */
export async function apiList<Name extends Paged, Field extends ListField<Name>>(
  flags: NodeFlags,
  name: Name,
  first: CliApiRequest<Name>,
  paging: NoInfer<Paging<Name>> & { items: Field },
): Promise<{ items: Result<Name>[Field]; next: string | null; pages: Result<Name>[] }> {
  const pages: Result<Name>[] = []
  for await (const page of apiPages(flags, name, first, paging)) pages.push(page)
  const items = pages.flatMap((page) => page[paging.items as Field]) as Result<Name>[Field]
  return { items, next: nextOf(pages.at(-1)), pages }
}

/** Returns the nodes that did not respond for some page, each once. */
export function silentNodesOf<Silent extends { node: string }>(pages: readonly { silent: Silent[] }[]): Silent[] {
  return [...new Map(pages.flatMap(({ silent }) => silent).map((each) => [each.node, each])).values()]
}

function nextOf(page: unknown): string | null {
  return (page as { next?: string | null }).next ?? null
}
