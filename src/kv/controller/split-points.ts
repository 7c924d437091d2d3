import { BOOLEAN, COPIED_BYTES, restOf, struct } from '../../base/bytes/fields.ts'
import type { Keys } from '../../cluster/overlay/index.ts'
import type { SuppliedSplits } from '../balance/index.ts'
import { compareBytes } from '../engine/bytes.ts'
import { KEY_SPACE_NAMES, type KeySpaceName } from '../range/coprocessor.ts'
import { entryCodec } from '../range/wire.ts'

/** Limits on one node's split keys for one key space. They keep the list below the 16 KiB maximum of a gossiped value. */
export const SPLIT_KEYS_MAX = 256
export const SPLIT_KEYS_BYTES_MAX = 15_000
/** Maximum split keys of one key space from all nodes together. The lowest keys are kept. */
const UNION_KEYS_MAX = 512

/** The prefix of the gossip keys, which end in the name of the key space. */
const PREFIX = 'splits/'

/**
 * Gossips the split keys that this node supplies, and collects those of all nodes. The balancers follow the union, so
 * nodes that supply different keys still make the same plan, and never undo each other's splits.
 */
export class SplitPoints {
  readonly #keys: Pick<Keys, 'set' | 'entries'>
  readonly #published = new Map<KeySpaceName, Uint8Array>()
  readonly #unwatch: () => void
  #union: ReadonlyMap<string, SuppliedSplits> | null = null

  constructor(keys: Pick<Keys, 'set' | 'entries' | 'watch'>) {
    this.#keys = keys
    this.#unwatch = keys.watch(PREFIX, () => {
      this.#union = null
    })
  }

  publish(keySpace: KeySpaceName, splits: SuppliedSplits): void {
    const value = encodeSplits({ ...splits, keys: sortedSet(splits.keys) })
    const before = this.#published.get(keySpace)
    if (before !== undefined && compareBytes(before, value) === 0) return
    this.#published.set(keySpace, value)
    this.#keys.set(PREFIX + keySpace, value)
  }

  /** Returns the split keys of all live nodes, by key space. */
  union(): ReadonlyMap<string, SuppliedSplits> {
    if (this.#union !== null) return this.#union
    const entries = this.#keys.entries(PREFIX)
    const union = new Map<string, SuppliedSplits>()
    for (const keySpace of KEY_SPACE_NAMES) {
      const lists = entries.filter(({ key }) => key === PREFIX + keySpace).map(({ value }) => decodeSplits(value))
      if (lists.length === 0) continue
      const keys = sortedSet(lists.flatMap((list) => list.keys)).slice(0, UNION_KEYS_MAX)
      union.set(keySpace, { keys, pending: lists.some(({ pending }) => pending) })
    }
    this.#union = union
    return union
  }

  stop(): void {
    this.#unwatch()
  }
}

function sortedSet(keys: readonly Uint8Array[]): Uint8Array[] {
  return keys.toSorted(compareBytes).filter((key, at, all) => at === 0 || compareBytes(key, all[at - 1]!) !== 0)
}

const SPLITS = entryCodec(struct<SuppliedSplits>({ pending: BOOLEAN, keys: restOf(COPIED_BYTES) }))

export const encodeSplits = SPLITS.encode

/** A malformed value counts as pending, because it may have named any boundary. */
export function decodeSplits(bytes: Uint8Array): SuppliedSplits {
  try {
    return SPLITS.decode(bytes)
  } catch {
    return { keys: [], pending: true }
  }
}
