import { getHeapStatistics } from 'node:v8'

/** The full size of each of the three semi-spaces in V8's young generation. */
export const SEMI_SPACE_MIB_MAX = 32
/** What a small node needs on the heap for its code and its caches. */
const OWN_HEAP_BYTES = 64 * 2 ** 20

/**
 * Returns what clients may hold on the heap. On a very small heap it is less than half, so that they cannot fill it.
 * @param heapBytesMax the size above which new connections are refused
 */
export function clientsHeapBytes(heapBytesMax: number): number {
  return Math.max(heapBytesMax / 4, Math.min(heapBytesMax / 2, heapBytesMax - OWN_HEAP_BYTES))
}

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

/**
 * Returns the heap limit, counting a young generation that the launcher has reduced at its full size. A parsed file ends
 * up in the old generation, so that reduction must not lower the limits.
 */
export function nominalHeapBytes(limit = getHeapStatistics().heap_size_limit, flags = process.execArgv): number {
  const semiSpace = /.*--max-semi-space-size=(\d+)/.exec(flags.join(' '))
  return semiSpace === null ? limit : limit + 3 * Math.max(0, SEMI_SPACE_MIB_MAX - Number(semiSpace[1])) * 2 ** 20
}

export function parseLimits(heapBytes = nominalHeapBytes()): ParseLimits {
  return { bytesMax: Math.floor(heapBytes / 16), itemsMax: Math.floor(heapBytes / 1024) }
}

/** Returns why `JSON.parse` must not be given this text, or null. Brackets in strings count too, which is harmless. */
export function jsonSizeProblem(text: string, { itemsMax } = parseLimits()): string | null {
  const opening = /[[{]/g
  for (let count = 0; opening.test(text);) {
    if (++count > itemsMax) return `it has more than ${itemsMax} objects and arrays; ${RAISE_HEAP}`
  }
  return null
}
