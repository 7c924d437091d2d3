import { RUNS_LONG_TESTS } from '../../suite/long.ts'

/**
 * Returns the seeds 1 to `count`, or to `countInCi` if the long tests are left out. The environment variable SEEDS
 * overrides the count, and SEED=n replays one seed.
 */
export function seeds(count: number, countInCi = count): number[] {
  const { SEED, SEEDS } = process.env
  if (SEED !== undefined) return [Number(SEED)]
  return Array.from({ length: Number(SEEDS ?? (RUNS_LONG_TESTS ? count : countInCi)) }, (_, i) => i + 1)
}
