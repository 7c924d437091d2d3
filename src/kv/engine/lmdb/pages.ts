import type { Database, RootDatabase } from 'lmdb'

/** The page usage of the LMDB database file. */
export interface Pages {
  /** The size in bytes of the pages that each column family uses, in the order of FAMILIES. */
  familyBytes: number[]
  /** The size in bytes of the free pages that LMDB can reuse. */
  freeBytes: number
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

/** Reads the page usage of the LMDB file. `databases` holds one LMDB database per column family. */
export function readPages(environment: RootDatabase, databases: readonly Database[]): Pages {
  const { pageSize, lastPageNumber, root, free } = environment.getStats() as EnvironmentStats
  const families = databases.map((database) => used(database.getStats() as TreeStats) * pageSize)
  const others = (lastPageNumber + 1 - META_PAGES - used(root) - used(free)) * pageSize
  return { familyBytes: families, freeBytes: Math.max(0, others - families.reduce((sum, bytes) => sum + bytes, 0)) }
}

function used({ treeBranchPageCount, treeLeafPageCount, overflowPages }: TreeStats): number {
  return treeBranchPageCount + treeLeafPageCount + overflowPages
}
