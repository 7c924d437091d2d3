// @ts-check
/**
 * The page usage of the database file.
 * @typedef {object} Pages
 * @property {number[]} familyBytes bytes of the pages in use, by index in FAMILIES
 * @property {number} freeBytes bytes of the pages that can be reused
 */

/** @typedef {{ pageSize: number, treeBranchPageCount: number, treeLeafPageCount: number, overflowPages: number }} Tree */
/** @typedef {Tree & { lastPageNumber: number, root: Tree, free: Tree }} Stats */

/** LMDB's two meta pages, which point to the roots of all trees. */
const META_PAGES = 2

/**
 * @param {import('lmdb').RootDatabase} environment
 * @param {readonly import('lmdb').Database[]} databases of the families
 * @returns {Pages}
 */
export function readPages(environment, databases) {
  const { pageSize, lastPageNumber, root, free } = /** @type {Stats} */ (environment.getStats())
  const families = databases.map((database) => used(/** @type {Tree} */ (database.getStats())) * pageSize)
  const others = (lastPageNumber + 1 - META_PAGES - used(root) - used(free)) * pageSize
  return { familyBytes: families, freeBytes: Math.max(0, others - families.reduce((sum, bytes) => sum + bytes, 0)) }
}

/** @param {Tree} tree */
function used({ treeBranchPageCount, treeLeafPageCount, overflowPages }) {
  return treeBranchPageCount + treeLeafPageCount + overflowPages
}
