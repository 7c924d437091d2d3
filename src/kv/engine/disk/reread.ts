/** The pauses before the repetitions of a failed read, in ms. They are short, because they block the thread. */
const PAUSES_MS = [1, 10, 50]
const NEVER_NOTIFIED = new Int32Array(new SharedArrayBuffer(4))

/**
 * Waits before a read is repeated after an I/O error, or returns false if it has failed too often. The caller then
 * reports that error. It is never damage, because the bytes were not read and may be intact.
 * @param repetitions how often the read has been repeated so far
 */
export function waitToReread(repetitions: number): boolean {
  if (repetitions >= PAUSES_MS.length) return false
  Atomics.wait(NEVER_NOTIFIED, 0, 0, PAUSES_MS[repetitions])
  return true
}
