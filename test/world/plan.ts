import { type Random, seededRandom } from '../../src/base/clock.ts'

/** What goes wrong while clients go on. */
export const FAULTS = [
  'crash',
  'power loss',
  'all power lost',
  'symmetric partition',
  'asymmetric partition',
  'partial partition',
  'pause',
  'slow disk',
  'hung disk',
  'wiped disk',
  'clock jump',
  'slow network',
  'transfer',
  'split',
] as const
/** What else becomes of ranges. Decided last, so that what a seed was known for stays as it was. */
const MOVES = ['merge', 'move'] as const
export type Fault = (typeof FAULTS)[number] | (typeof MOVES)[number]

/** One run, decided by its seed. */
export interface Plan {
  seed: number
  nodes: number
  /** Of faults and of what clients do. */
  durationMs: number
  /** How much longer than usual pauses, cuts and outages last. */
  patience: number
  /** Mean time between two of a kind; absent = never. */
  meanMs: Partial<Record<Fault, number>>
  delayMsMax: number
  /** Mean time between two acts of a client. */
  actMs: number
  /** Where the ranges of sessions are cut before it begins. */
  splits: readonly string[]
  /** Whether delivery scenarios run next to the workload. By default they do unless the caller chooses the faults. */
  probes: boolean
}

/** Nodes are away for longer than a node lease runs, more often than not. */
export const LONG: Partial<Plan> = {
  durationMs: 45_000,
  patience: 5,
  meanMs: {
    crash: 30_000,
    pause: 25_000,
    'symmetric partition': 25_000,
    'asymmetric partition': 40_000,
    transfer: 9_000,
  },
}

/** Mean times where a fault is in the plan at all, in ms of simulated time. */
const MEANS: Record<Fault, number> = {
  crash: 5_000,
  'power loss': 7_000,
  'all power lost': 14_000,
  'symmetric partition': 6_000,
  'asymmetric partition': 7_000,
  'partial partition': 7_000,
  pause: 6_000,
  'slow disk': 5_000,
  'hung disk': 6_000,
  'wiped disk': 9_000,
  'clock jump': 5_000,
  'slow network': 5_000,
  transfer: 3_000,
  split: 4_000,
  merge: 3_000,
  move: 3_000,
}
/** Of faults that each plan has. */
const SHARE = 0.4

export function planOf(seed: number, given: Partial<Plan> = {}): Plan {
  const random = seededRandom(seed * 7_919 + 31)
  const chance = (share: number) => random.float() < share
  const meanMs: Partial<Record<Fault, number>> = {}
  // Some runs are undisturbed: what must never happen there is asked more strictly.
  const calm = chance(0.12)
  const decide = (fault: Fault) => {
    const mean = MEANS[fault] * (0.4 + 0.8 * random.float())
    if (chance(SHARE) && !calm) meanMs[fault] = mean
  }
  FAULTS.forEach(decide)
  const plan: Plan = {
    seed,
    nodes: oneOf(random, [3, 3, 3, 4, 5]),
    durationMs: 4_000 + random.below(5_000),
    patience: 1,
    probes: given.meanMs === undefined,
    meanMs,
    delayMsMax: oneOf(random, [2, 5, 20]),
    actMs: oneOf(random, [150, 250, 400]),
    splits: ['a\0k', 'a\0p', 'b', 'a\0k2'].filter(() => chance(0.4)),
  }
  MOVES.forEach(decide)
  return { ...plan, ...given }
}

export function oneOf<Item>(random: Random, items: readonly Item[]): Item {
  return items[random.below(items.length)]!
}
