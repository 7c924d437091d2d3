import { META_PAGES } from './page.ts'
import type { State } from './state.ts'

/** The page usage of the LMDB database file. */
export interface Pages {
  /** The bytes of the LMDB file that each column family occupies, in the order of the list `FAMILIES`. */
  familyBytes: number[]
  /** The size in bytes of the free pages that LMDB can reuse. */
  freeBytes: number
  /** The size in bytes of all pages. */
  fileBytes: number
}

export function pagesOf({ pageBytes, lastPage, main, free, trees }: State): Pages {
  const used = [main, free, ...trees].reduce((sum, { pages }) => sum + pages, META_PAGES)
  return {
    familyBytes: trees.map(({ pages }) => pages * pageBytes),
    freeBytes: Math.max(0, lastPage + 1 - used) * pageBytes,
    fileBytes: (lastPage + 1) * pageBytes,
  }
}
