import { compareBytes, FIRST_KEY } from '../bytes.ts'
import { Leaf, loadPage } from './leaf.ts'
import { LayoutError, META_PAGES, PAGE_KIND, Page, PageSet } from './page.ts'
import type { PageFile } from './page-file.ts'
import { PageSource, type Slot } from './page-source.ts'
import { lacksPages, readFreePages, readRows, rootSlot, type State } from './state.ts'
import { SoundPage, walk } from './walk.ts'

/** A leaf, or a lost subtree. A tree's places cover all keys, in order. */
export interface Place extends Slot {
  isLost: boolean
}

/**
 * Accounts for every page of the file: each is either free or in exactly one tree. That finds damaged pointers and free
 * lists, and it finds the leaves below a lost branch, because they are neither. It verifies few checksums.
 */
export class Survey {
  readonly #state: State
  readonly #source: PageSource
  readonly #free: PageSet | null
  readonly #used: PageSet
  /** The pages that are in a tree, and also free or in another place. */
  readonly #contested = new Set<number>()
  /** The first damage that was found. */
  problem: string | null
  /** True if a scan will report that damage too, with the keys that it affects. */
  isLeftToScans = false

  constructor(file: PageFile, state: State) {
    this.#state = state
    this.#source = new PageSource(file, state)
    this.#free = readFreePages(file, state)?.pages ?? null
    this.#used = PageSet.upTo(state.lastPage)
    this.problem = state.flaw
    if (this.#free === null || lacksPages(file, state, this.#free)) this.problem ??= 'the list of free pages is damaged'
  }

  /** Visits all trees, and yields after each page. */
  *walk(): Generator<void> {
    const state = this.#state
    for (const tree of [state.main, state.internalTree, state.free]) {
      try {
        for (const page of readRows(this.#source.file, state, tree).pages) this.#claim(page)
      } catch (error) {
        if (!(error instanceof LayoutError)) throw error
        this.problem ??= error.message
      }
    }
    for (const tree of state.trees) {
      const counts = { entries: 0, leaves: 0, pages: 0 }
      for (const found of walk(rootSlot(state, tree), (slot) => this.#visit(slot))) {
        yield
        if (found !== null) counts.pages++
        if (found instanceof Leaf) yield* this.#visitRecords(found, counts)
      }
      if (counts.entries !== tree.entries || counts.leaves !== tree.leaves || counts.pages !== tree.pages)
        this.problem ??= 'a tree does not have the size that is recorded for it'
    }
  }

  /** Returns the places of all trees, in the order of FAMILIES. It reads all branches and leaves twice. */
  places(): Place[][] {
    for (const _ of this.walk());
    const state = this.#state
    const trees = state.trees.map((tree) => {
      const places: Place[] = []
      for (const found of walk(rootSlot(state, tree), (slot) => this.#placeOrBranch(slot)))
        if (!(found instanceof SoundPage)) places.push(found)
      return places
    })
    // A leaf does not name its tree, so orphans can be adopted only if a single tree lacks leaves.
    const lacking = trees.filter((places) => places.some(({ isLost }) => isLost))
    if (lacking.length !== 1) return trees
    return trees.map((places, index) => (places === lacking[0] && this.#adopt(places, index)) || places)
  }

  /** Claims a page. Returns null if it is damaged, or was claimed before. */
  #visit(slot: Slot): SoundPage | Leaf | null {
    const found = loadPage(this.#source, slot)
    const hasLoss = found instanceof Leaf && found.items.some((item) => typeof item !== 'number')
    if (this.problem === null) this.isLeftToScans = hasLoss || (found === null && slot.depth === 1)
    if (found === null || (found instanceof Leaf && !found.isSound)) this.problem ??= `page ${slot.number} is damaged`
    return found !== null && this.#claim(slot.number) ? found : null
  }

  *#visitRecords(leaf: Leaf, counts: { entries: number; leaves: number; pages: number }): Generator<void> {
    counts.leaves++
    counts.entries += leaf.items.length
    for (const item of leaf.items) {
      if (typeof item !== 'number' || !leaf.page.hasOverflow(item)) continue
      const { first, pages } = leaf.page.overflowOf(item)
      counts.pages += pages
      if (leaf.canRemove(item)) for (let page = first; page < first + pages; page++) this.#claim(page)
      else if (this.problem === null) {
        this.problem = `a value of page ${leaf.slot.number} is damaged`
        this.isLeftToScans = true
      }
      yield
    }
  }

  /** Returns false if the page was claimed before. */
  #claim(page: number): boolean {
    const isFirst = this.#used.add(page)
    if (!isFirst || this.#free?.has(page)) {
      this.#contested.add(page)
      this.problem ??= `page ${page} has two uses`
    }
    return isFirst
  }

  #placeOrBranch(pointer: Slot): Place | SoundPage {
    const slot = this.#contested.has(pointer.number) ? this.#settle(pointer) : pointer
    if (slot === null) return { ...pointer, isLost: true }
    const found = loadPage(this.#source, slot)
    if (found instanceof SoundPage) return found
    // If nothing else claims a page whose records belong here, then only its header is damaged.
    const isFound =
      found !== null || (slot.depth === 1 && this.#isOrphan(slot.number) && leafOf(this.#source, slot).fits)
    if (isFound) this.#used.add(slot.number)
    return { ...slot, isLost: !isFound }
  }

  /**
   * Decides whether a pointer to a contested page is right. If it is wrong, the right page is an orphan that fits the
   * slot. Of two versions of one page, the later is right. Returns null if the case is undecidable.
   */
  #settle(slot: Slot): Slot | null {
    const current = loadPage(this.#source, slot)
    if (current === null) return null
    const keysOf = ({ page }: Leaf | SoundPage) =>
      page.listedNodes().map((node) => (page.endOf(node) === 0 ? '' : page.keyOf(node).toString('latin1')))
    const keys = new Set(keysOf(current))
    let settled: Slot | null = slot
    for (const number of this.#orphans()) {
      const rival = loadPage(this.#source, { ...slot, number })
      if (rival === null) continue
      if (!keysOf(rival).some((key) => key !== '' && keys.has(key))) settled = null
      else if (rival.page.transaction > current.page.transaction) return { ...slot, number }
    }
    return settled
  }

  /** Returns the tree's places with the orphans in place of its losses, or null unless they complete it exactly. */
  #adopt(places: readonly Place[], index: number): Place[] | null {
    const { transaction, trees } = this.#state
    const anywhere = { depth: 1, transaction, low: FIRST_KEY, high: undefined }
    const numbers = places.filter(({ isLost }) => !isLost).map(({ number }) => number)
    for (const number of this.#orphans())
      if (loadPage(this.#source, { ...anywhere, number }) !== null) numbers.push(number)
    if (numbers.length !== trees[index]!.leaves) return null
    let entries = 0
    const spans = numbers.map((number) => {
      const leaf = leafOf(this.#source, { ...anywhere, number })
      entries += leaf.items.length
      return {
        number,
        first: Buffer.from(leaf.keyOf(leaf.items[0]!)),
        last: Buffer.from(leaf.keyOf(leaf.items.at(-1)!)),
      }
    })
    spans.sort((a, b) => compareBytes(a.first, b.first))
    const areDisjoint = spans.every(({ first }, i) => i === 0 || compareBytes(spans[i - 1]!.last, first) < 0)
    if (!areDisjoint || entries !== trees[index]!.entries) return null
    return spans.map(({ number, first }, i) => {
      return { ...anywhere, number, low: i === 0 ? FIRST_KEY : first, high: spans[i + 1]?.first, isLost: false }
    })
  }

  /** Lists the pages that are neither free nor in a tree. It skips values, whose bytes could imitate a leaf. */
  *#orphans(): Generator<number> {
    for (let number = META_PAGES; number <= this.#source.lastPage; number++) {
      if (!this.#isOrphan(number)) continue
      const head = this.#source.head(number)
      if (head.hasHeader(number, PAGE_KIND.overflow)) number += Math.max(1, head.overflowPages) - 1
      else yield number
    }
  }

  #isOrphan(number: number): boolean {
    return this.#source.exists(number) && this.#free?.has(number) === false && !this.#used.has(number)
  }
}

/** Reads the leaf of a place, regardless of its header. */
export function leafOf(source: PageSource, place: Slot & Partial<Place>): Leaf {
  const page = place.isLost ? new Page(Buffer.alloc(0), source.file.wordBytes) : source.read(place.number)
  return new Leaf(source, page, place, place.isLost)
}
