/**
 * The indexes of the flags that the engine and its storage thread share. The engine sets the first two before it sends
 * each group, and only one group is in flight at a time.
 */
export const SIGNAL = {
  /** The group may leave pending deletions. */
  mayDefer: 0,
  /** The group deletes data that must also leave the disk. */
  erases: 1,
  /** Set by the storage thread: the scrubber has found a damaged page and stopped. */
  scrubFailed: 2,
  /** The state of `exit-barrier.ts`. */
  transaction: 3,
} as const

export function newSignals(): Int32Array {
  return new Int32Array(new SharedArrayBuffer(Object.keys(SIGNAL).length * Int32Array.BYTES_PER_ELEMENT))
}
