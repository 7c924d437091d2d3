/** Bounds for a `Map` or `Set`. Both keep their keys in the order of insertion, so the first key is the oldest. */

/** Sets `key` as the newest entry of `map`, and deletes the oldest entry if the map then has more than `sizeMax`. */
export function setBounded<Key, Value>(map: Map<Key, Value>, key: Key, value: Value, sizeMax: number): void {
  map.delete(key)
  map.set(key, value)
  evictOldest(map, sizeMax)
}

/** Deletes the oldest entry if there are more than `sizeMax`. Returns its key, or undefined if nothing was deleted. */
export function evictOldest<Key>(entries: Map<Key, unknown> | Set<Key>, sizeMax: number): Key | undefined {
  if (entries.size <= sizeMax) return undefined
  const oldest = entries.keys().next().value as Key
  entries.delete(oldest)
  return oldest
}
