/**
 * Shrinks the bounds of caches and queues in a process that has little memory. A module declares the bound that it has on a
 * large host, and passes it through one of these functions. The shares belong to the process, as its heap limit does.
 */

/** The fractions of their full sizes, for what is on the JavaScript heap and for payloads, which are outside it. */
export interface CapacityShares {
  heap: number
  buffers: number
}

const shares: CapacityShares = { heap: 1, buffers: 1 }

/** Call this before a node's parts are created. Until then, everything has its full size. */
export function setCapacityShares({ heap, buffers }: CapacityShares): void {
  shares.heap = heap
  shares.buffers = buffers
}

/** Returns this process's bound on the number or the bytes of objects and strings. */
export function heapCapacity(full: number): number {
  return Math.ceil(full * shares.heap)
}

/** Returns this process's bound on the bytes of payloads. */
export function bufferCapacity(full: number): number {
  return Math.ceil(full * shares.buffers)
}

/** Returns this process's size of a hash table whose size must be a power of two. */
export function slotCapacity(full: number): number {
  return 2 ** Math.floor(Math.log2(heapCapacity(full)))
}

/** Returns what an item that has both kinds of memory counts against a bound of full size. */
export function weigh(heapBytes: number, bufferBytes: number): number {
  return Math.ceil(heapBytes / shares.heap + bufferBytes / shares.buffers)
}
