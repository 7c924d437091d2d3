/**
 * The indexes of the flags that the engine and its storage thread share. The engine sets the first one before it sends
 * each group, and only one group is in flight at a time.
 */
export const SIGNAL = {
  /** The group deletes data that must also leave the disk. */
  erases: 0,
  /** A damaged page was found, so the next group first rewrites the file. */
  rewrite: 1,
  /** The state of `exit-barrier.ts`. */
  transaction: 2,
  /** The serial number of the oldest state that the engine still reads. */
  oldestState: 3,
  /** The engine is closing, and does not wait for a rewrite. */
  closing: 4,
} as const

export function newSignals(): Int32Array {
  return new Int32Array(new SharedArrayBuffer(Object.keys(SIGNAL).length * Int32Array.BYTES_PER_ELEMENT))
}
