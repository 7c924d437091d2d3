import { type Random, seededRandom } from '../../../src/base/time/clock.ts'

/** The faults and operations that can occur while clients are running; see `faults.ts`. */
export const FAULTS = [
  'crash',
  'power loss',
  'symmetric partition',
  'asymmetric partition',
  'partial partition',
  'flapping partition',
  'bridge partition',
  'deserted leader',
  'bad network',
  'slow disk',
  'hung disk',
  'failed disk',
  'wiped disk',
  'damaged log',
  'damaged state',
  'full disk',
  'pause',
  'clock jump',
  'false suspicion',
  'membership',
  'split',
  'merge',
  'transfer',
  'client restart',
] as const
export type Fault = (typeof FAULTS)[number]

/** The parameters of one run, derived from its seed. */
export interface Plan {
  seed: number
  stores: number
  /** The number of stores that hold the initial ranges. */
  voters: number
  splits: readonly string[]
  clients: number
  durationMs: number
  /** The mean interval of each fault. An absent fault never occurs. */
  meanMs: Partial<Record<Fault, number>>
  lossPercent: number
  duplicatePercent: number
  delayMsMax: number
  /** Whether packets are serialized and decoded. */
  codec: boolean
  /** Whether client messages may be lost, duplicated and reordered. */
  clientDatagrams: boolean
  /** The bytes of log retained beyond what replicas need. */
  logBytes: number
  /** Maximum bytes of entries per append. */
  appendBytesMax: number
  /**
   * The minimum election timeout in ticks; a group quiesces after 1.5 times that. Null selects the production defaults.
   */
  electionTicks: number | null
  /** Whether a minority of the stores stays down at first after healing. */
  minorityStaysDead: boolean
}

/** The mean interval of each fault that a plan includes, in ms of simulated time. */
const MEANS: Record<Fault, number> = {
  crash: 2_400,
  'power loss': 9_000,
  'symmetric partition': 3_600,
  'asymmetric partition': 4_200,
  'partial partition': 4_200,
  'flapping partition': 6_000,
  'bridge partition': 4_800,
  'deserted leader': 3_600,
  'bad network': 4_200,
  'slow disk': 4_200,
  'hung disk': 4_800,
  'failed disk': 7_200,
  'wiped disk': 4_800,
  'damaged log': 3_600,
  'damaged state': 3_000,
  'full disk': 6_000,
  pause: 3_600,
  'clock jump': 3_000,
  'false suspicion': 3_000,
  membership: 900,
  split: 1_800,
  merge: 900,
  transfer: 1_000,
  'client restart': 4_800,
}
/** The fraction of the faults that each plan includes. */
const SHARE = 0.55

/** Faults that change replica sets, so that it is unknown which stores a quorum needs. */
export const MOVING: readonly Fault[] = ['membership', 'wiped disk', 'damaged log']

export const LETTERS = 'abcdefgh'

export function planOf(seed: number, given: Partial<Plan> = {}): Plan {
  const random = seededRandom(seed * 7_919 + 17)
  const chance = (share: number) => random.float() < share
  const stores = given.stores ?? 3 + random.below(5)
  const voters = oneOf(random, stores >= 5 ? [1, 3, 3, 5] : [1, 3, 3])
  const meanMs: Partial<Record<Fault, number>> = {}
  for (const fault of FAULTS) if (chance(SHARE)) meanMs[fault] = MEANS[fault] * (0.35 + 0.7 * random.float())
  const calmsDown = chance(0.3)
  if (calmsDown) for (const fault of MOVING) delete meanMs[fault]
  return {
    seed,
    stores,
    voters: Math.min(voters, stores),
    splits: [...LETTERS].slice(1).filter(() => chance(0.35)),
    clients: 2 + random.below(2),
    durationMs: 4_000 + random.below(6_000),
    meanMs,
    lossPercent: chance(0.5) ? random.below(8) : 0,
    duplicatePercent: chance(0.5) ? random.below(8) : 0,
    delayMsMax: oneOf(random, [2, 5, 20, 60]),
    codec: chance(0.5),
    clientDatagrams: chance(0.4),
    logBytes: oneOf(random, [1_000, 5_000, 20_000, 1 << 20]),
    appendBytesMax: oneOf(random, [1, 1_000, 1 << 20]),
    electionTicks: chance(0.5) ? 10 : null,
    minorityStaysDead: calmsDown || chance(0.3),
    ...given,
  }
}

export function oneOf<Item>(random: Random, items: readonly Item[]): Item {
  return items[random.below(items.length)]!
}
