import type { RangeView } from './contract.ts'

/**
 * Keeps a running total for each store, both per key space and over all key spaces. The balancers use it to count a store's
 * voters or leaders, or to add up their load.
 */
export class ReplicaCounts {
  readonly #all = new Map<string, number>()
  readonly #byKeySpace = new Map<string, Map<string, number>>()
  readonly #negligible: string | null

  /** @param negligible a key space that is left out of the totals over all key spaces */
  constructor(negligible: string | null = null) {
    this.#negligible = negligible
  }

  /** True if the key space counts towards the totals over all key spaces. */
  counts(keySpace: string): boolean {
    return keySpace !== this.#negligible
  }

  /**
   * Returns the total, such as the number of voters or leaders, that was counted for a store. It covers one key space, or
   * all key spaces if `keySpace` is ''.
   */
  of(store: string, keySpace = ''): number {
    const counts = keySpace === '' ? this.#all : this.#byKeySpace.get(keySpace)
    return counts?.get(store) ?? 0
  }

  add(store: string, keySpace: string, by: number): void {
    const counts = this.#byKeySpace.getOrInsert(keySpace, new Map())
    counts.set(store, (counts.get(store) ?? 0) + by)
    if (this.counts(keySpace)) this.#all.set(store, (this.#all.get(store) ?? 0) + by)
  }

  move(from: string, to: string, keySpace: string, amount = 1): void {
    this.add(from, keySpace, -amount)
    this.add(to, keySpace, amount)
  }
}

/** Counts the replicas that are being copied to stores, and limits the concurrent copies per store and in total. */
export class CopyLimiter {
  readonly #max: number
  readonly #perStoreMax: number
  readonly #byStore = new Map<string, number>()
  #sum = 0

  constructor(max: number, perStoreMax: number) {
    this.#max = max
    this.#perStoreMax = perStoreMax
  }

  /** Counts a replica that is already being copied to a store towards the limits on concurrent copies. */
  add(store: string): void {
    this.#sum++
    this.#byStore.set(store, (this.#byStore.get(store) ?? 0) + 1)
  }

  /** Reserves capacity for copying one more replica to the store. Returns false if a concurrency limit is reached. */
  take(store: string): boolean {
    if (this.#sum >= this.#max || (this.#byStore.get(store) ?? 0) >= this.#perStoreMax) return false
    this.add(store)
    return true
  }
}

/** Rounds a voter count down to an odd number, but not below 1, because a range without voters would be lost. */
export function oddAtMost(count: number): number {
  return Math.max(1, count % 2 === 0 ? count - 1 : count)
}

interface Stores {
  voter: readonly string[]
  learner: readonly string[]
}

/**
 * Caches which stores hold a range's voters and which hold its learners, because the balancers need that many times per
 * round. The cache key is the range's descriptor, which is immutable.
 */
const known = new WeakMap<RangeView['descriptor'], Stores>()

export function storesOf(range: RangeView, role: 'voter' | 'learner'): readonly string[] {
  const { descriptor } = range
  let stores = known.get(descriptor)
  if (stores === undefined) {
    const of = (wanted: string) => descriptor.replicas.flatMap((it) => (it.role === wanted ? [it.store] : []))
    known.set(descriptor, (stores = { voter: of('voter'), learner: of('learner') }))
  }
  return stores[role]
}

export function holds(range: RangeView, store: string): boolean {
  return range.descriptor.replicas.some((replica) => replica.store === store)
}
