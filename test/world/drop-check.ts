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
const POLICIES = ['oldest', 'newest', 'refuse'] as const
/** Two seeds in five have this timeout. It is shorter than most pauses, and longer than the wait for a batch. */
const ACK_TIMEOUT_SECONDS = 2
/** Clients are much closer to their node than a commit takes, so a feed that waits for storage falls behind. */
const CLIENT_DELAY_MS_MAX = 0.5
/** Publishes per second. */
const RATE = 200
/**
 * Every fourth seed has distant nodes, and multiplies the rate and the size of its few queues. Only then does more than a
 * window of 20 arrive during a commit.
 */
const DISTANT = { apartMs: 20, scale: 5, queues: ['window-20', 'pausing', 'batching', '$share/pausing'] } as const
const SETTLE_MS_MAX = 120_000
const POLL_MS = 500
const SHOWN_MAX = 20

export interface ConsumerRunOptions extends StreamRunOptions {
  /** By default the seed decides this and the policy. */
  queues?: readonly QueueName[]
  policy?: QueueLimits['queueDropPolicy']
}

/** Runs one seed of the consumer workload, and checks guarantee M16. Throws if it is violated. */
export async function runConsumers(seed: number, options: ConsumerRunOptions = {}): Promise<Counts> {
  const distant = seed % 4 === 3 ? DISTANT : null
  const scale = distant?.scale ?? 1
  const {
    settleMsMax = SETTLE_MS_MAX,
    policy = POLICIES[seed % POLICIES.length]!,
    queues = distant?.queues,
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
  // Only large queues are divided, so no drop is excused then.
  const limits = { queueMessagesMax: plan.divides ? 100_000 : QUEUE_MESSAGES_MAX * scale, queueDropPolicy: policy }
  const hasAckTimeout = seed % 5 < 2
  const settings = { ...limits, ackTimeoutSeconds: hasAckTimeout ? ACK_TIMEOUT_SECONDS : 0 }
  it.onStart = (node) => node.settings.configure({ [TENANT]: settings })
  it.wires.delayMs = distant?.apartMs ?? null
  const writeMsMax = oneOf(world.random, [5, 20])
  for (const { node, process } of it.machines) {
    it.onStart(node!)
    process.writeMsMax = writeMsMax
  }
  const cluster = clusterOf(it, (fromMs, untilMs) => faults.broken(fromMs, untilMs))
  const workload = new ConsumerWorkload({ ...cluster, limits, hasAckTimeout, queues, prefix: 'c' })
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
