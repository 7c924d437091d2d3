/** Optional paging for the lists of streams and declared groups. */
import { Type } from '@sinclair/typebox'
import type { QueryOf } from '../api/define-route.ts'
import { keyOf, type Named } from '../kv/catalog/kind.ts'
import { PAGE_MAX } from '../mqtt/paging.ts'
import { PAGE } from './clients/routes.ts'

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
