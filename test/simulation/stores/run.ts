import { STORE_LIMITS } from '../../../src/kv/store/limits.ts'
import { Faults } from './faults.ts'
import { type Plan, planOf } from './plan.ts'
import { StoreWorld } from './store-world.ts'
import { Violation } from './violation.ts'

/**
 * A healed quorum must acknowledge a write to every range within this simulated time. It allows 30 s for a replica to
 * abort a snapshot from a dead sender and vote again, plus a few elections.
 */
const PROGRESS_MS_MAX = 50_000
/** All replicas must then converge within this time. Scheduled commands alone can be 60 s late after a clock jump. */
const CONVERGE_MS_MAX = 120_000

export interface RunOptions extends Partial<Plan> {
  staleReads?: boolean
}

/** The number of times each event occurred in a run. */
export type Counts = Record<string, number>

/**
 * Runs one seed: the production store and clients on 3 to 7 simulated machines, under faults and then healed. Replay a
 * seed with `npm run sim -- --seed 42`. Throws at the first violation of these invariants:
 *
 * - `consensus.ts`: the properties of figure 3 of the Raft paper. Terms and votes never regress, votes and entries are
 *   durable before they are acknowledged, and committed entries are on the disks of a quorum.
 * - `descriptors.ts`: ranges tile the key space, epochs increase, replica ids are never reused, no store holds a key
 *   twice, and all replicas have the same state at the same index.
 * - `clients.ts`: registers, counters and lists are linearizable, each client's appends keep their order, and alarms
 *   fire once.
 * - `states.ts`: a state loaded from disk or from a snapshot equals the state at exactly its applied index.
 * - After healing, every range makes progress, all replicas converge, and no store keeps a removed replica or foreign
 *   keys.
 */
export function run(seed: number, options: RunOptions = {}): Promise<Counts> {
  const { staleReads = false, ...given } = options
  const plan = planOf(seed, given)
  const it = new StoreWorld(plan, staleReads)
  return watched(it, () => live(it, plan))
}

/** Runs `live`, and also fails on errors that a store throws inside a promise callback when a batch completes. */
export async function watched<Result>(it: StoreWorld, live: () => Promise<Result>): Promise<Result> {
  const others = process.listeners('unhandledRejection')
  process.removeAllListeners('unhandledRejection')
  process.on('unhandledRejection', (error) => it.world.fail(error))
  try {
    return await live()
  } finally {
    process.removeAllListeners('unhandledRejection')
    for (const each of others) process.on('unhandledRejection', each)
  }
}

async function live(it: StoreWorld, plan: Plan): Promise<Counts> {
  const faults = new Faults(plan, it)
  await it.world.run(plan.durationMs)
  const dead = faults.minority()
  faults.calm(dead)
  await progress(it)
  it.clients.stop()
  faults.calm([])
  await converge(it)
  return { ...it.counts, ...faults.counts, simulatedMs: Math.round(it.world.elapsedMs) }
}

/** Checks that every list accepts an append within the time limit. */
export async function progress(it: StoreWorld): Promise<void> {
  let answered = false
  it.clients.probe(() => {
    answered = true
  })
  await within(it, PROGRESS_MS_MAX, 'A healed majority makes progress', () =>
    answered ? null : ['not every list answers', ...it.cluster.health()].join('; '),
  )
}

/** Checks that all replicas converge on a state that is consistent with the client history. */
export async function converge(it: StoreWorld): Promise<void> {
  await within(it, CONVERGE_MS_MAX, 'All replicas become the same', () =>
    it.clients.pending > 0 ? `${it.clients.pending} calls are pending` : it.difference(),
  )
  await it.world.run(PERSIST_MS)
  const keys = it.checkEnd()
  it.clients.check((key) => keys.get(key) ?? '')
}

const POLL_MS = 100
/** Time for applied entries to reach a healthy disk. */
const PERSIST_MS = STORE_LIMITS.deferredMsMax + 200

/** Polls until `missing` returns null, and throws a Violation after `ms`. */
async function within(it: StoreWorld, ms: number, promise: string, missing: () => string | null): Promise<void> {
  const { world } = it
  const endMs = world.elapsedMs + ms
  for (;;) {
    await world.run(POLL_MS)
    const what = missing()
    if (what === null) return
    if (world.elapsedMs > endMs) throw new Violation(`${promise} within ${ms} ms: ${what}`)
  }
}
