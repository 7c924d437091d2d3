/** Runs the consumer workload against real nodes, with new sessions and groups in each round. */
import { type Random, seededRandom } from '../../../../src/base/time/clock.ts'
import type { ChaosChecker } from '../checker.ts'
import type { Cluster } from '../cluster.ts'
import { isOverload } from '../plan.ts'
import type { QueueLimits } from './checker.ts'
import { fixedQueues } from './plan.ts'
import { ConsumerWorkload, QUEUE_MESSAGES_MAX, TENANT } from './workload.ts'

const LIMITS: QueueLimits = { queueMessagesMax: QUEUE_MESSAGES_MAX, queueDropPolicy: 'oldest' }
export const CONSUMER_SETTINGS = Object.entries(LIMITS).map(([key, value]) => `tenants.${TENANT}.${key}=${value}`)

/** Publishes per second during the faults, beside the other workloads. */
const FAULT_RATE = 25
/** The load on the recovered cluster, where only a consumer's own speed excuses a drop. */
const HEALTHY = { rate: 200, ms: 8_000 }
/** The effects of a fault can last for a node lease and an election after its repair. */
const RECOVERY_MS = 15_000

export class ConsumerDriver {
  readonly counts: Record<string, number> = {}
  readonly #cluster: Cluster
  readonly #checker: ChaosChecker
  readonly #random: Random
  #workload: ConsumerWorkload | null = null
  #recoveredMs = Number.POSITIVE_INFINITY

  constructor(cluster: Cluster, checker: ChaosChecker, seed: number) {
    this.#cluster = cluster
    this.#checker = checker
    this.#random = seededRandom(seed ^ 0xc0de)
  }

  async start(round: number): Promise<void> {
    const cluster = this.#cluster
    this.#recoveredMs = Number.POSITIVE_INFINITY
    this.#workload = new ConsumerWorkload({
      prefix: `round${round}`,
      limits: LIMITS,
      queues: fixedQueues(),
      random: this.#random,
      dial: (handlers) => cluster.dial(this.#random.below(cluster.size), 'consumer')(handlers),
      now: () => performance.now(),
      later: (ms, callback) => void setTimeout(callback, ms),
      failed: (fromMs, untilMs) =>
        fromMs < this.#recoveredMs &&
        cluster.faultLog.between(fromMs - RECOVERY_MS, untilMs).some(({ deed }) => !isOverload(deed)),
    })
    await this.#workload.start()
  }

  /** Publishes during the faults of a round. */
  load(ms: number): Promise<void> {
    return this.#workload!.load([FAULT_RATE], ms)
  }

  /** Loads the recovered cluster, drains the queues, and reports each violation. */
  async verify(silenceMs: number): Promise<void> {
    const workload = this.#workload!
    this.#recoveredMs = performance.now()
    await workload.load([HEALTHY.rate], HEALTHY.ms)
    for (const violation of await workload.drain(silenceMs)) this.#checker.report('consumers', '-', violation)
    for (const [name, count] of Object.entries(workload.counts)) this.counts[name] = (this.counts[name] ?? 0) + count
    this.end()
  }

  end(): void {
    this.#workload?.end()
  }
}
