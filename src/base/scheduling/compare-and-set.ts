/** The result of an attempt that lost to a concurrent change. */
export const RETRY: unique symbol = Symbol('retry')

/**
 * Runs a compare-and-set loop, and returns the first result other than {@link RETRY}. Each attempt reads the current
 * value, and writes on the condition that it has not changed. An error ends the loop. It adds no delay between
 * attempts, because a conflict means that another writer has made progress.
 * @param contended creates the error that is thrown after `attemptsMax` conflicts
 * @param attempt receives the number of conflicts so far
 */
export async function compareAndSet<Result>(
  attemptsMax: number,
  contended: () => Error,
  attempt: (conflicts: number) => Promise<Result | typeof RETRY>,
): Promise<Result> {
  for (let conflicts = 0; conflicts < attemptsMax; conflicts++) {
    const result = await attempt(conflicts)
    if (result !== RETRY) return result
  }
  throw contended()
}
