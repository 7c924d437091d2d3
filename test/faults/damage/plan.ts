import { seededRandom } from '../../../src/base/time/clock.ts'
import { oneOf } from '../../simulation/stores/plan.ts'

export const ENGINES = ['rocksdb', 'lmdb'] as const
export type EngineName = (typeof ENGINES)[number]

export const FAULTS = ['flip', 'zero', 'cut', 'delete', 'rollback'] as const
export type Fault = (typeof FAULTS)[number]

export const ROLES = ['leader', 'follower'] as const

/**
 * The victim's state when its disk is damaged. In an `outage`, a second node misses the latest writes, then all nodes are
 * down, and the only other node with those writes returns last.
 */
export const STATES = ['running', 'stopped', 'killed', 'outage'] as const

interface FileKind {
  /** Matches the path within the data directory. A file belongs to the first kind that matches. */
  pattern?: RegExp
  /** How often the kind is chosen, relative to the others. */
  weight: number
  engine?: EngineName
  /** Default: all. */
  faults?: readonly Fault[]
  /** True if a small store changes such files only when it starts. */
  writtenAtStart?: true
}

const NO_ROLLBACK = FAULTS.filter((fault) => fault !== 'rollback')

const TABLE = {
  table: { pattern: /^store\/rocksdb\/.*\.(sst|blob)$/, weight: 9, engine: 'rocksdb', writtenAtStart: true },
  wal: { pattern: /^store\/rocksdb\/.*\.log$/, weight: 6, engine: 'rocksdb' },
  MANIFEST: { pattern: /^store\/rocksdb\/MANIFEST/, weight: 5, engine: 'rocksdb', writtenAtStart: true },
  CURRENT: { pattern: /^store\/rocksdb\/CURRENT$/, weight: 2, engine: 'rocksdb', writtenAtStart: true },
  'data.mdb': { pattern: /^store\/lmdb\/data\.mdb$/, weight: 20, engine: 'lmdb' },
  durable: { pattern: /^(store\/)?durable$/, weight: 2 },
  'store-other': { pattern: /^store\//, weight: 3 },
  worker: { pattern: /^workers\//, weight: 1, writtenAtStart: true },
  'flockmq.json': { pattern: /^flockmq\.json$/, weight: 1, faults: NO_ROLLBACK },
  'cluster.json': { pattern: /^cluster\.json$/, weight: 1, writtenAtStart: true },
  incarnation: { pattern: /^incarnation$/, weight: 1, writtenAtStart: true },
  'clock.json': { pattern: /^clock\.json$/, weight: 1, writtenAtStart: true },
  other: { pattern: /./, weight: 3, writtenAtStart: true },
  store: { weight: 2, faults: ['delete', 'rollback'] },
  directory: { weight: 1, faults: ['rollback'] },
  /** A record that is changed through the engine, so that only the other replicas can reveal it. */
  record: { weight: 2, faults: ['flip', 'delete'] },
} satisfies Record<string, FileKind>

export type Kind = keyof typeof TABLE
export const KINDS: Record<Kind, FileKind> = TABLE
export const KIND_NAMES = Object.keys(KINDS) as Kind[]

export function kindOf(path: string): Kind {
  return KIND_NAMES.find((kind) => KINDS[kind].pattern?.test(path))!
}

export interface Plan {
  seed: number
  engine: EngineName
  kind: Kind
  fault: Fault
  /** The victim's role in every range. */
  role: (typeof ROLES)[number]
  state: (typeof STATES)[number]
  /** The index of the damaged node. */
  victim: number
  /** Whether clients read before they write, after the fault. */
  readsFirst: boolean
}

export function planOf(seed: number): Plan {
  const random = seededRandom(seed * 7_919 + 23)
  const engine = ENGINES[seed % ENGINES.length]!
  const kinds = KIND_NAMES.filter((each) => (KINDS[each].engine ?? engine) === engine)
  const kind = oneOf(
    random,
    kinds.flatMap((each) => Array<Kind>(KINDS[each].weight).fill(each)),
  )
  const fault = oneOf(random, KINDS[kind].faults ?? FAULTS)
  const states: Plan['state'][] = ['stopped', 'stopped', 'killed', 'killed']
  // A running node locks its database.
  if (kind !== 'record') states.push('running', 'running', 'running', 'running')
  // Only a node with the later writes can reveal the rollback of a whole store: see ./README.md.
  if (fault !== 'rollback' || KINDS[kind].pattern !== undefined) states.push('outage')
  const state = oneOf(random, states)
  return {
    seed,
    engine,
    kind,
    fault,
    role: oneOf(random, ROLES),
    state,
    victim: random.below(3),
    readsFirst: random.below(2) === 0,
  }
}

export function describePlan({ seed, engine, kind, fault, role, state, victim }: Plan): string {
  return `seed ${seed}: ${engine}, ${fault} ${kind}, ${role} n${victim + 1}, ${state}`
}
