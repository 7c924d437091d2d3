/**
 * Copies an LMDB database. Its trees are walked first. Where they have holes, the whole file is searched for leaves: a lost
 * branch leaves its leaves intact, and free pages hold older copies of a lost leaf.
 */

import { join } from 'node:path'
import { keyAfter, spanAt, within } from '../bytes.ts'
import { SourceFile } from '../disk/source-file.ts'
import { type Bounds, FAMILIES, type Family } from '../engine.ts'
import { DELETIONS_KEY, decodeDeletions } from '../lmdb/deletions.ts'
import { CHUNK_BYTES, decodeNode, endOf, lmdbKeyOf, prefixBytes, ROOT } from '../lmdb/layout.ts'
import { PAGE_KIND, type Page } from '../lmdb/page.ts'
import type { PageSource } from '../lmdb/page-source.ts'
import type { Row } from '../scan.ts'
import type { Classifier, CopyFindings } from './contract.ts'
import { corrected, pagesIn, rowOf, searchNodes, verified } from './lmdb-file.ts'
import { LmdbTrees, type WalkedPage } from './lmdb-trees.ts'
import { type Scratch, STAGING } from './scratch.ts'

const FILE = 'data.mdb'
const NOTHING = Buffer.alloc(0)
const ROOT_END = endOf(ROOT)
/** A record with wrong flags is still intact if its checksum matches. */
const ANY_FLAGS = 0xffff

export interface LmdbCopyParts {
  scratch: Scratch
  findings: CopyFindings
  /** A leaf does not name its tree. */
  classify: Classifier
  durable: number | null
}

/** The LMDB keys between two intact records. `key` is the unverified key, if exactly one record is unreadable. */
interface Hole extends Bounds {
  key: Buffer | null
}

interface TreeState {
  family: Family
  holes: Hole[]
  /** The number of records that the tree should have and that were not found in it. NaN if that is unknown. */
  missing: number
  hasLongKeys: boolean
  /** Damaged pages of the tree, which may have intact records. */
  broken: number[]
  /** The leaves that no walk reached and that have records for the holes. */
  orphans: { number: number; transaction: number; isInUse: boolean; records: number }[]
}

export async function copyLmdb(directory: string, parts: LmdbCopyParts): Promise<void> {
  using source = new SourceFile(join(directory, FILE))
  await new LmdbCopy(pagesIn(source), parts).run()
}

class LmdbCopy {
  readonly #source: PageSource
  readonly #trees: LmdbTrees
  readonly #scratch: Scratch
  readonly #findings: CopyFindings
  readonly #classify: Classifier
  readonly #visited: Uint8Array

  constructor(source: PageSource, { scratch, findings, classify, durable }: LmdbCopyParts) {
    this.#source = source
    this.#trees = new LmdbTrees(source, durable, (problem) => findings.damaged(FILE, problem))
    this.#scratch = scratch
    this.#findings = findings
    this.#classify = classify
    this.#visited = new Uint8Array(source.lastPage + 1)
  }

  async run(): Promise<void> {
    const trees: TreeState[] = []
    for (const family of FAMILIES) trees.push(await this.#copyTree(family))
    if (!this.#trees.isCurrent || trees.some(({ holes }) => holes.length > 0)) await this.#findOrphans(trees)
    for (const tree of trees.filter(({ family }) => family !== STAGING)) {
      await this.#fillHoles(tree)
      await this.#joinLongKeys(tree.family, ROOT, NOTHING)
    }
    for (const [key, value] of this.#trees.internal ?? []) {
      this.#scratch.put(STAGING, key, value)
      if (key.equals(DELETIONS_KEY)) this.#finishDeletions(value)
    }
  }

  async #copyTree(family: Family): Promise<TreeState> {
    const { roots } = this.#trees
    const root = roots.get(family) ?? { root: -1, entries: roots.size === 0 ? Number.NaN : 0 }
    const tree: TreeState = { family, holes: [], missing: root.entries, hasLongKeys: false, broken: [], orphans: [] }
    let previous: Buffer | undefined
    let hole: Hole | null = null
    for (const walked of this.#trees.leaves(root.root)) {
      for (const { key, value } of this.#readLeaf(tree, walked)) {
        if (key !== null && value !== null) {
          if (hole !== null) hole.end = Buffer.from(key)
          hole = null
          previous = key
          tree.missing--
          this.#put(tree, { key, value })
        } else if (hole !== null) hole.key = null
        else tree.holes.push((hole = { start: previous && keyAfter(previous), key: key && Buffer.from(key) }))
        if (this.#scratch.isFull) await this.#scratch.flush()
      }
    }
    if (tree.missing !== 0 && previous === undefined && hole === null) tree.holes.push({ key: null })
    return tree
  }

  /** Yields the records of a leaf, with null for what is unreadable. */
  *#readLeaf(tree: TreeState, { slot, page }: WalkedPage): Generator<{ key: Buffer | null; value: Buffer | null }> {
    const source = this.#source
    const { number, low, high } = slot
    const damaged = (problem: string): void => this.#findings.damaged(FILE, `page ${number} ${problem}`)
    const nodes = page?.hasHeader(number, PAGE_KIND.leaf) ? page.soundNodes(ANY_FLAGS) : null
    const isForeign = (node: number): boolean =>
      !within(page!.keyOf(node), { start: low, end: high }) && verified(rowOf(source, page!, node)) !== null
    if (page === null || nodes === null || nodes.some(isForeign)) {
      damaged(number <= source.lastPage ? 'is unreadable' : 'is beyond the end of the file')
      if (page !== null && nodes === null) tree.broken.push(number)
      yield { key: null, value: null }
      return
    }
    this.#visited[number] = 1
    for (const node of nodes) {
      const row = rowOf(source, page, node)
      const intact = verified(row)
      const record = intact ?? corrected(row)
      if (intact === null)
        damaged(record === null ? 'has an unreadable record' : 'has a flipped bit, which was corrected')
      yield record ?? { key: page.keyOf(node), value: null }
    }
  }

  async #findOrphans(trees: readonly TreeState[]): Promise<void> {
    const { free, transaction, isCurrent } = this.#trees
    const damaged = trees.filter(({ holes }) => holes.length > 0)
    for (let number = 0; number <= this.#source.lastPage; number++) {
      if (number % 4_096 === 0) await this.#scratch.flush()
      const page = this.#visited[number] ? null : this.#source.read(number)
      if (!page?.hasHeader(number, PAGE_KIND.leaf)) continue
      const isInUse = isCurrent && free?.has(number) === false && page.transaction <= transaction
      const family = isInUse && damaged.length === 1 ? damaged[0]!.family : this.#familyOf(page)
      const tree = trees.find((each) => each.family === family)
      if (tree === undefined) continue
      let records = 0
      for (const { key } of this.#recordsOf(page)) if (this.#holeAt(tree, page, key)) records++
      if (records > 0) tree.orphans.push({ number, transaction: page.transaction, isInUse, records })
    }
  }

  #familyOf(page: Page): Family | null {
    for (const { key, value } of this.#recordsOf(page)) {
      const family = isShort(key) ? this.#classify(key.subarray(1), value) : null
      if (family !== null) return family
    }
    return null
  }

  *#recordsOf(page: Page): Generator<Row<Buffer>> {
    for (const node of page.listedNodes()) {
      const record = verified(rowOf(this.#source, page, node))
      if (record !== null) yield record
    }
  }

  /** If the last transactions have lost their root, their leaves replace any part of the older tree. */
  #holeAt({ holes }: TreeState, page: Page, key: Buffer): Bounds | undefined {
    return !this.#trees.isCurrent && page.transaction > this.#trees.transaction ? EVERYWHERE : spanAt(holes, key)
  }

  async #fillHoles(tree: TreeState): Promise<void> {
    const inUse = tree.orphans.filter(({ isInUse }) => isInUse)
    const missing = inUse.reduce((left, { records }) => left - records, tree.missing)
    const orphans = missing === 0 && this.#trees.isCurrent ? inUse : tree.orphans
    // A leaf that is in use is current, however old it is.
    orphans.sort((a, b) => Number(a.isInUse) - Number(b.isInUse) || a.transaction - b.transaction)
    for (const { number } of orphans) await this.#overlay(tree, this.#source.read(number))
    if (missing === 0) return
    for (const number of tree.broken) {
      for (const record of searchNodes(this.#source, this.#source.read(number))) {
        if (spanAt(tree.holes, record.key)) this.#put(tree, record)
        if (this.#scratch.isFull) await this.#scratch.flush()
      }
    }
    if (tree.holes.length === 0) this.#findings.damaged(FILE, `the tree "${tree.family}" has a wrong number of records`)
    for (const hole of tree.holes.length === 0 ? [EVERYWHERE] : tree.holes) this.#report(tree, hole)
  }

  /** Copies a leaf over older ones. The keys between its records did not exist when it was written. */
  async #overlay(tree: TreeState, page: Page): Promise<void> {
    const spans = new Map<Bounds, { start: Buffer; end: Buffer }>()
    for (const { key } of this.#recordsOf(page)) {
      const hole = isShort(key) && this.#holeAt(tree, page, key)
      if (hole) spans.set(hole, { start: spans.get(hole)?.start ?? key.subarray(1), end: key.subarray(1) })
    }
    for (const span of spans.values()) this.#scratch.add(tree.family, { type: 'deleteRange', ...span })
    for (const record of this.#recordsOf(page)) {
      if (this.#holeAt(tree, page, record.key)) this.#put(tree, record)
      if (this.#scratch.isFull) await this.#scratch.flush()
    }
  }

  #report({ family, hasLongKeys }: TreeState, hole: Hole): void {
    const { key, start, end } = hole
    const isInRoot = end !== undefined && ROOT_END.compare(end) > 0
    if (key !== null && isShort(key) && within(key, hole)) {
      this.#findings.lost({ family, first: key.subarray(1), last: key.subarray(1) })
    } else if (hasLongKeys && !isInRoot) this.#findings.lost({ family })
    else this.#findings.lost({ family, first: start?.subarray(1, -1), last: end?.subarray(1) })
  }

  #put(tree: TreeState, { key, value }: Row<Buffer>): void {
    if (tree.family === STAGING) return
    if (isShort(key)) this.#scratch.put(tree.family, key.subarray(1), value)
    else this.#scratch.put(STAGING, stagedKey(tree.family, key), value)
    tree.hasLongKeys ||= !isShort(key)
  }

  /** Reassembles the keys that are stored in chunks: see `lmdb/layout.ts`. */
  async #joinLongKeys(family: Family, node: number, prefix: Buffer): Promise<void> {
    const bounds = { start: stagedKey(family, lmdbKeyOf(node, NOTHING)), end: stagedKey(family, endOf(node)) }
    for await (const { key, value } of this.#scratch.rows(STAGING, bounds)) {
      const chunk = key.subarray(1 + prefixBytes(node))
      const whole = Buffer.concat([prefix, chunk])
      if (chunk.length < CHUNK_BYTES) this.#scratch.put(family, whole, value)
      else if (decodeNode(value) > node) await this.#joinLongKeys(family, decodeNode(value), whole)
    }
  }

  #finishDeletions(stored: Buffer): void {
    try {
      for (const { family: index, start, end } of decodeDeletions(stored)) {
        const family = FAMILIES[index]
        if (family === undefined) throw new RangeError('Unknown family')
        if (family !== STAGING) this.#scratch.add(family, { type: 'deleteRange', start, end })
      }
    } catch {
      this.#findings.unknown('the list of unfinished deletions is unreadable')
    }
  }
}

const EVERYWHERE: Hole = { key: null }

/** Whether an LMDB key holds a whole key, after one byte of prefix. */
function isShort(key: Buffer): boolean {
  return key[0] === 1 && key.length <= CHUNK_BYTES
}

function stagedKey(family: Family, key: Buffer): Buffer {
  return Buffer.concat([Buffer.of(FAMILIES.indexOf(family)), key])
}
