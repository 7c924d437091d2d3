import { type Random, seededRandom } from '../../../src/base/time/clock.ts'

/** The faults that can be injected while clients are active. */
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
/** Further range operations. They are drawn last, so that adding them did not change what existing seeds do. */
const MOVES = ['merge', 'move'] as const
type DrawnFault = (typeof FAULTS)[number] | (typeof MOVES)[number]
/** The next two last long enough to demote a node, so only {@link SLOW_NODES} has them. The last needs `divides`. */
export type Fault = DrawnFault | 'slow node' | 'cut link' | 'divide'

/** One run, decided by its seed. */
export interface Plan {
  seed: number
  nodes: number
  /** How long faults are injected and clients are active. */
  durationMs: number
  /** Multiplier for the duration of pauses, partitions and outages. */
  patience: number
  /** Mean time between faults of each kind. Kinds that are absent never occur. */
  meanMs: Partial<Record<Fault, number>>
  delayMsMax: number
  /** Mean time between a client's actions. */
  actMs: number
  /** The keys at which the inbox ranges are split before the run. */
  splits: readonly string[]
  /** Whether further devices come and go in a tenant that has presence. By default they do in a third of the seeds. */
  presence: boolean
  /** Whether the queues of groups are divided, whatever their load. By default they are not. */
  divides?: boolean
}

/** A plan in which most outages last longer than a node lease. */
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

/** A plan in which one node at a time is slow, or lacks a link, for long enough to be demoted and evicted. */
export const SLOW_NODES: Partial<Plan> = {
  durationMs: 45_000,
  actMs: 400,
  meanMs: { 'slow node': 2_000, 'cut link': 10_000, transfer: 9_000, split: 30_000, crash: 90_000 },
}

/** Mean time between faults of each kind, if the plan includes it, in ms of simulated time. */
const MEANS: Record<DrawnFault, number> = {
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
const DIVIDE_MS = 300
/** The probability that a plan includes a given kind of fault. */
const SHARE = 0.4

export function planOf(seed: number, given: Partial<Plan> = {}): Plan {
  const random = seededRandom(seed * 7_919 + 31)
  const chance = (share: number) => random.float() < share
  const meanMs: Partial<Record<Fault, number>> = {}
  // Some runs have no faults, which allows stricter checks.
  const calm = chance(0.12)
  const decide = (fault: DrawnFault) => {
    const mean = MEANS[fault] * (0.4 + 0.8 * random.float())
    if (chance(SHARE) && !calm) meanMs[fault] = mean
  }
  FAULTS.forEach(decide)
  const plan: Plan = {
    seed,
    nodes: oneOf(random, [3, 3, 3, 4, 5]),
    durationMs: 4_000 + random.below(5_000),
    patience: 1,
    presence: given.meanMs === undefined && seed % 3 === 0,
    meanMs,
    delayMsMax: oneOf(random, [2, 5, 20]),
    actMs: oneOf(random, [150, 250, 400]),
    splits: ['a\0k', 'a\0p', 'b', 'a\0k2'].filter(() => chance(0.4)),
  }
  MOVES.forEach(decide)
  const chosen = { ...plan, ...given }
  return chosen.divides ? { ...chosen, meanMs: { ...chosen.meanMs, divide: DIVIDE_MS } } : chosen
}

export function oneOf<Item>(random: Random, items: readonly Item[]): Item {
  return items[random.below(items.length)]!
}
