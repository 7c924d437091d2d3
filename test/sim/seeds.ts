/** Returns the seeds 1 to `count`. The environment variable SEEDS overrides the count, and SEED=n replays one seed. */
export function seeds(count: number): number[] {
  const { SEED, SEEDS } = process.env
  if (SEED !== undefined) return [Number(SEED)]
  return Array.from({ length: Number(SEEDS ?? count) }, (_, i) => i + 1)
}
