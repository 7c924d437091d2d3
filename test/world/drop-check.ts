import type { QueueLimits } from '../chaos/consumers/checker.ts'
import { ConsumerWorkload, QUEUE_MESSAGES_MAX, type QueueName, TENANT } from '../chaos/consumers/workload.ts'
import { checkDisk } from './disks.ts'
import { Faults } from './faults.ts'
import { Violation } from './history.ts'
import { oneOf, type Plan, planOf } from './plan.ts'
import type { Counts } from './run.ts'
import { settledCluster } from './settled-cluster.ts'
import { clusterOf, type StreamRunOptions } from './stream-check.ts'

/** Odd seeds have only these, which excuse nothing. */
const RANGE_OPERATIONS: Plan['meanMs'] = { transfer: 2_000, move: 3_000 }
const POLICIES = ['oldest', 'oldest', 'newest'] as const
/** Clients are much closer to their node than a commit takes, so a feed that waits for storage falls behind. */
const CLIENT_DELAY_MS_MAX = 0.5
/** Publishes per second. */
const RATE = 200
const SETTLE_MS_MAX = 120_000
const POLL_MS = 500
const SHOWN_MAX = 20

export interface ConsumerRunOptions extends StreamRunOptions {
  /** Default: all. */
  queues?: readonly QueueName[]
  /** By default the seed decides. */
  policy?: QueueLimits['queueDropPolicy']
  /** The longest write to a disk. By default the seed decides. */
  writeMsMax?: number
  /** Multiplies the publish rate and the size of the queues. Default 1. */
  scale?: number
}

/** Runs one seed of the consumer workload, and checks guarantee M16. Throws if it is violated. */
export async function runConsumers(seed: number, options: ConsumerRunOptions = {}): Promise<Counts> {
  const {
    settleMsMax = SETTLE_MS_MAX,
    policy = POLICIES[seed % POLICIES.length]!,
    scale = 1,
    queues,
    tell,
    ...given
  } = options
  const plan = planOf(seed, {
    delayMsMax: CLIENT_DELAY_MS_MAX,
    ...(seed % 2 === 1 && { meanMs: RANGE_OPERATIONS }),
    ...given,
  })
  const it = await settledCluster(seed, plan.nodes)
  const { world } = it
  if (tell !== undefined) it.onLogLine = tell
  const limits = { queueMessagesMax: QUEUE_MESSAGES_MAX * scale, queueDropPolicy: policy }
  it.onStart = (node) => node.settings.configure({ [TENANT]: limits })
  const writeMsMax = options.writeMsMax ?? oneOf(world.random, [5, 20])
  for (const { node, process } of it.machines) {
    it.onStart(node!)
    process.writeMsMax = writeMsMax
  }
  const cluster = clusterOf(it, (fromMs, untilMs) => faults.broken(fromMs, untilMs))
  const workload = new ConsumerWorkload({ ...cluster, limits, queues, prefix: 'c' })
  await world.resolve(workload.start())
  const faults = new Faults(plan, it)
  await world.resolve(workload.load(RATE * scale, plan.durationMs))
  faults.calm()
  const violations = await world.resolve(workload.drain(settleMsMax), Number.POSITIVE_INFINITY)
  if (violations.length > 0) throw new Violation(`M16: ${violations.slice(0, SHOWN_MAX).join('\n')}`)
  for (const endMs = world.elapsedMs + settleMsMax; ; await world.run(POLL_MS)) {
    const damage = it.up.map(checkDisk).find((what) => what !== null)
    if (damage === undefined) return { ...it.counts, ...workload.counts }
    if (world.elapsedMs > endMs) throw new Violation(`M16: ${damage}`)
  }
}
