import type { Database, RootDatabase } from 'lmdb'

/** The page usage of the LMDB database file. */
export interface Pages {
  /** The bytes of the LMDB file that each column family occupies, in the order of the list `FAMILIES`. */
  familyBytes: number[]
  /** The size in bytes of the free pages that LMDB can reuse. */
  freeBytes: number
  /** The size in bytes of all pages. */
  fileBytes: number
}

interface TreeStats {
  pageSize: number
  treeBranchPageCount: number
  treeLeafPageCount: number
  overflowPages: number
}

interface EnvironmentStats extends TreeStats {
  lastPageNumber: number
  root: TreeStats
  free: TreeStats
}

/** LMDB's two meta pages, which point to the roots of all trees. */
const META_PAGES = 2

/**
 * Returns how many bytes of the LMDB file each column family uses, and how many are free.
 * @param databases the LMDB database of each column family
 */
export function readPages(environment: RootDatabase, databases: readonly Database[]): Pages {
  const { pageSize, lastPageNumber, root, free } = environment.getStats() as EnvironmentStats
  const families = databases.map((database) => used(database.getStats() as TreeStats) * pageSize)
  const others = (lastPageNumber + 1 - META_PAGES - used(root) - used(free)) * pageSize
  const freeBytes = Math.max(0, others - families.reduce((sum, bytes) => sum + bytes, 0))
  return { familyBytes: families, freeBytes, fileBytes: (lastPageNumber + 1) * pageSize }
}

function used({ treeBranchPageCount, treeLeafPageCount, overflowPages }: TreeStats): number {
  return treeBranchPageCount + treeLeafPageCount + overflowPages
}
