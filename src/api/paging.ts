/** The query parameters and the cursor of the routes that list in pages. */
import { Type } from '@sinclair/typebox'
import { keyOf, type Named } from '../kv/catalog/kind.ts'
import { RECORD_LIMITS } from '../kv/records/index.ts'
import { PAGE_DEFAULT, PAGE_MAX } from '../mqtt/paging.ts'
import type { QueryOf } from './define-route.ts'
import { field, orNull } from './schema.ts'

/** The query parameters for paging. */
export const PAGE = {
  after: field('string', 'To get the next page, pass the `next` cursor from the previous page.'),
  limit: Type.Integer({ minimum: 1, maximum: PAGE_MAX, default: PAGE_DEFAULT }),
}

export function pageOf({ after = '', limit = PAGE_DEFAULT }: QueryOf<typeof PAGE>) {
  return { after, limit }
}

export const NEXT = orNull('string', 'Pass as `after` to get the next page. null on the last page.')

/** Paging for the lists that are read from the record store, such as users and bans. */
export const RECORD_PAGE = {
  after: Type.String({ maxLength: 512, description: 'The value of `next` from the previous page.' }),
  limit: Type.Integer({ minimum: 1, maximum: RECORD_LIMITS.pageMax, default: PAGE_DEFAULT }),
}

/** Optional paging for the lists of streams and declared groups. */
export const DEFINITION_PAGE = {
  after: PAGE.after,
  limit: Type.Integer({ minimum: 1, maximum: PAGE_MAX, description: 'Maximum entries in the page. Default: all.' }),
}

export type DefinitionPage = QueryOf<typeof DEFINITION_PAGE>

export function pageOfDefinitions<Entry extends Named>(
  { after = '', limit = Number.POSITIVE_INFINITY }: DefinitionPage,
  list: (countMax: number, after: string) => Entry[],
): { entries: Entry[]; next: string | null } {
  const found = list(limit + 1, after)
  return { entries: found.slice(0, limit), next: found.length > limit ? keyOf(found[limit - 1]!) : null }
}
