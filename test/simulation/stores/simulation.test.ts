import { execFileSync } from 'node:child_process'
import { afterAll, expect, test } from 'vitest'
import { RUNS_LONG_TESTS } from '../../suite/long.ts'
import { type Counts, run } from './run.ts'

const SEEDS = RUNS_LONG_TESTS ? 100 : 6
/** The lowest commit-derived seed. Smaller seeds are left for manual runs. */
const FROM = 100_000

/** Returns 100 seeds derived from the current commit. SEEDS sets their number, and SEED selects a single one. */
function seeds(): number[] {
  const { SEED, SEEDS: count } = process.env
  if (SEED !== undefined) return [Number(SEED)]
  const first = FROM + (Number.parseInt(commit().slice(0, 6), 16) % 900_000)
  return Array.from({ length: Number(count ?? SEEDS) }, (_, i) => first + i)
}

function commit(): string {
  try {
    return execFileSync('git', ['rev-parse', 'HEAD'], { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] })
  } catch {
    return '0'
  }
}

const sums: Counts = {}
let runs = 0

test.each(seeds())('no store invariant is violated, and a healed quorum makes progress, seed %i', async (seed) => {
  const counts = await run(seed)
  runs++
  for (const [name, count] of Object.entries(counts)) sums[name] = (sums[name] ?? 0) + count
})

/** The minimum count of each event per 100 runs, to prove that the simulation exercises it. */
const LEAST: Counts = {
  answered: 25_000,
  reads: 4_000,
  commits: 15_000,
  elections: 300,
  splits: 30,
  changes: 150,
  snapshots: 100,
  states: 500,
  crash: 40,
  'power loss': 5,
  'symmetric partition': 20,
  'asymmetric partition': 20,
  'partial partition': 20,
  'flapping partition': 15,
  'bridge partition': 15,
  'deserted leader': 20,
  'bad network': 20,
  'slow disk': 20,
  'hung disk': 20,
  'failed disk': 10,
  'wiped disk': 7,
  'damaged log': 4,
  'damaged chunks': 4,
  'full disk': 15,
  pause: 20,
  'clock jump': 25,
  'false suspicion': 40,
  membership: 75,
  split: 40,
  transfer: 50,
  'client restart': 15,
}

afterAll(() => {
  if (runs < 100) return
  for (const [name, least] of Object.entries(LEAST)) {
    expect((sums[name] ?? 0) / (runs / 100), name).toBeGreaterThanOrEqual(least)
  }
})
