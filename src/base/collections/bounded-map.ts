/** Sets `key` as the newest entry of `map`, and deletes the oldest entry if the map then has more than `sizeMax`. */
export function setBounded<Key, Value>(map: Map<Key, Value>, key: Key, value: Value, sizeMax: number): void {
  map.delete(key)
  map.set(key, value)
  if (map.size > sizeMax) map.delete(map.keys().next().value!)
}
