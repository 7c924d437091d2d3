import { compareBytes, FIRST_KEY, keyAfter, overlaps, subtract, within } from '../bytes.ts'
import { type Damage, type DamageLog, damagedRecord, type ReadOptions } from '../damage.ts'
import { HOLES_KEY, HoleCursor, Holes } from '../disk/holes.ts'
import { FAMILY_INDEXES } from '../disk/write-group.ts'
import type { Bounds, Cursor, Family } from '../engine.ts'
import type { Row } from '../scan.ts'
import { CheckedTree } from './checked-tree.ts'
import { LmdbCursor } from './cursor.ts'
import { DELETIONS_KEY, type Deletion, decodeDeletions, deletionAt } from './deletions.ts'
import { CHUNK_BYTES, decodeNode, endOf, lmdbKeyOf, prefixBytes, ROOT } from './layout.ts'
import type { Loss } from './leaf.ts'
import type { PageFile } from './page-file.ts'
import { type FreePages, PageSource } from './page-source.ts'
import { getInternal, rootSlot, type State } from './state.ts'
import { type Place, Survey } from './survey.ts'

export interface SnapshotSource {
  file: PageFile
  state: State
  free: FreePages | null
  log: DamageLog
  /** If true, the file is known to be damaged, so only a survey finds the leaves. */
  isSuspect?: boolean
  /** Called if reads have needed a survey, which every later snapshot of this file would repeat. */
  onSurvey?: () => void
}

/** A node of the trie of `layout.ts`, and the leading bytes that all of its keys share. */
interface TrieNode {
  family: Family
  node: number
  prefix: Uint8Array
}

/** Reads one committed state of the LMDB file. Its owner must keep LMDB from reusing the state's pages. */
export class Snapshot {
  readonly source: SnapshotSource
  readonly holes: Holes
  readonly #pages: PageSource
  readonly #deletions: readonly Deletion[]
  readonly #trees: (CheckedTree | null)[] = []
  #places: Place[][] | null = null

  constructor(source: SnapshotSource) {
    this.source = source
    this.#pages = new PageSource(source.file, source.state, source.free)
    this.#deletions = decodeDeletions(getInternal(source.state, DELETIONS_KEY))
    this.holes = new Holes(getInternal(source.state, HOLES_KEY))
  }

  get(family: Family, key: Uint8Array, options?: ReadOptions): Uint8Array | undefined {
    if (deletionAt(this.#deletions, FAMILY_INDEXES[family], key) !== undefined) return undefined
    const tree = this.#treeOf(family, options)
    let damage: Damage | undefined
    for (let node = ROOT, at = 0; tree !== null; at += CHUNK_BYTES) {
      const part = key.length < CHUNK_BYTES ? key : key.subarray(at, at + CHUNK_BYTES)
      const found = tree.get(lmdbKeyOf(node, part))
      if (!(found instanceof Uint8Array)) {
        damage = found && damageOf(found, { family, node, prefix: key.subarray(0, at) })
        break
      }
      if (part.length < CHUNK_BYTES) return found
      node = decodeNode(found)
    }
    damage ??= this.holes.at(family, key)
    if (damage !== undefined) this.source.log.meet(damage, options)
    return undefined
  }

  cursor(family: Family, bounds: Bounds, options?: ReadOptions, onClose: () => void = () => {}): Cursor {
    const meet = (damage: Damage) => this.source.log.meet(damage, options)
    const scan = (span: Bounds, step: 1 | -1) => this.scan(family, span, step, options)
    const cursor = new LmdbCursor({ scan, meet, onClose }, bounds)
    return new HoleCursor(cursor, family, bounds, { holes: () => this.holes.list, meet })
  }

  /** Yields the rows and the damage within the bounds, except for holes. */
  scan(family: Family, bounds: Bounds, step: 1 | -1, options?: ReadOptions): IterableIterator<Row | Damage> {
    const tree = this.#treeOf(family, options)
    if (tree === null || !overlaps(bounds, bounds)) return [].values()
    const deleted = this.#deletions.filter((each) => each.family === FAMILY_INDEXES[family] && overlaps(each, each))
    const spans = deleted.length === 0 ? [bounds] : subtract(bounds, deleted)
    return scanNode(tree, { family, node: ROOT, prefix: FIRST_KEY }, step === 1 ? spans : spans.reverse(), step)
  }

  #treeOf(family: Family, options: ReadOptions | undefined): CheckedTree | null {
    const index = FAMILY_INDEXES[family]
    return options?.verify ? this.#newTree(index) : (this.#trees[index] ??= this.#newTree(index))
  }

  #newTree(index: number): CheckedTree | null {
    const { state, isSuspect } = this.source
    const root = rootSlot(state, state.trees[index]!)
    if (root === null) return null
    const tree = new CheckedTree(this.#pages, root, () => this.#survey()[index]!)
    if (isSuspect) tree.distrust()
    return tree
  }

  #survey(): Place[][] {
    if (this.#places !== null) return this.#places
    const { file, state, log, isSuspect, onSurvey } = this.source
    const survey = new Survey(file, state)
    this.#places = survey.places()
    onSurvey?.()
    const hasLoss = this.#places.some((places) => places.some(({ isLost }) => isLost))
    if (survey.problem !== null && !isSuspect && !hasLoss) log.report(fileDamage(survey.problem))
    return this.#places
  }
}

export function fileDamage(problem: string): Damage {
  return { family: null, reason: `data.mdb: ${problem}` }
}

function* scanNode(tree: CheckedTree, at: TrieNode, spans: readonly Bounds[], step: 1 | -1): Generator<Row | Damage> {
  const { node, prefix } = at
  const skipped = prefixBytes(node)
  /** Returns the part of a bound that applies within this node. */
  const partOf = (bound: Uint8Array | undefined) => {
    if (bound === undefined || (node === ROOT && bound.length < CHUNK_BYTES)) return bound
    const isInside = compareBytes(bound.subarray(0, prefix.length), prefix) === 0
    return isInside ? bound.subarray(prefix.length, prefix.length + CHUNK_BYTES + 1) : undefined
  }
  for (const span of spans) {
    const [first = FIRST_KEY, last] = [partOf(span.start), partOf(span.end)]
    const start = lmdbKeyOf(node, first.length > CHUNK_BYTES ? first.subarray(0, CHUNK_BYTES) : first)
    for (const entry of tree.scan(start, last === undefined ? endOf(node) : lmdbKeyOf(node, last), step)) {
      if (!('value' in entry)) {
        const damage = damageOf(entry, at)
        if (overlaps(damage, damage)) yield damage
        continue
      }
      const length = entry.key.length - skipped
      const key = Buffer.allocUnsafe(prefix.length + length)
      if (node !== ROOT) key.set(prefix)
      for (let i = 0; i < length; i++) key[prefix.length + i] = entry.key[skipped + i]!
      if (length < CHUNK_BYTES) yield { key, value: entry.value }
      else yield* scanNode(tree, { family: at.family, node: decodeNode(entry.value), prefix: key }, [span], step)
    }
  }
}

/** Translates the part of a loss that lies in one node of the trie from LMDB's keys to the engine's. */
export function damageOf({ start, end, isExact, reason }: Loss, { family, node, prefix }: TrieNode): Damage {
  const inNode = { start: lmdbKeyOf(node, FIRST_KEY), end: endOf(node) }
  const translate = (lmdbKey: Uint8Array) => {
    const part = lmdbKey.subarray(prefixBytes(node))
    const key = Buffer.concat([prefix, part.subarray(0, CHUNK_BYTES)])
    // A bound just after a link lies after all the keys below that link.
    return part.length > CHUNK_BYTES ? afterPrefix(key) : key
  }
  if (isExact && start.length < prefixBytes(node) + CHUNK_BYTES) return damagedRecord(family, translate(start)!, reason)
  return {
    family,
    start: within(start, inNode) ? (translate(start) ?? keyAfter(prefix)) : Buffer.from(prefix),
    end: end !== undefined && within(end, inNode) ? translate(end) : afterPrefix(prefix),
    reason,
  }
}

function afterPrefix(prefix: Uint8Array): Buffer | undefined {
  const last = prefix.findLastIndex((byte) => byte < 0xff)
  return last < 0 ? undefined : Buffer.concat([prefix.subarray(0, last), Buffer.of(prefix[last]! + 1)])
}
