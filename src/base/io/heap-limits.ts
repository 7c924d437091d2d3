import { getHeapStatistics } from 'node:v8'

/**
 * Limits on a file that is parsed as a whole, such as a users file. They follow the size of the heap, so that a large
 * file works where it fits, and is refused where it would end the process.
 */
export interface ParseLimits {
  bytesMax: number
  /** Maximum lines of a text file, tokens of a YAML file, or objects and arrays of a JSON file. */
  itemsMax: number
}

export const RAISE_HEAP = 'the limit follows the heap size, which --max-old-space-size in NODE_OPTIONS raises'

export function parseLimits(heapBytes = getHeapStatistics().heap_size_limit): ParseLimits {
  return { bytesMax: Math.floor(heapBytes / 16), itemsMax: Math.floor(heapBytes / 1024) }
}

/** Returns why `JSON.parse` must not be given this text, or null. Brackets in strings count too, which is harmless. */
export function jsonSizeProblem(text: string, { itemsMax } = parseLimits()): string | null {
  const opening = /[[{]/g
  for (let count = 0; opening.test(text); ) {
    if (++count > itemsMax) return `it has more than ${itemsMax} objects and arrays; ${RAISE_HEAP}`
  }
  return null
}
