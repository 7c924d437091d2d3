import { type Random, seededRandom } from '../../../../src/base/time/clock.ts'
import { newHistory } from '../../durability/checker.ts'
import type { Peer, PeerOptions } from '../../durability/peer.ts'
import { untilReal } from '../../durability/process-node.ts'
import { Publisher } from '../../durability/publisher.ts'
import { Subscriber } from '../../durability/subscriber.ts'
import type { ChaosChecker } from '../checker.ts'
import type { Cluster } from '../cluster.ts'
import { checkDelayed } from './checker.ts'

/** Messages with the longest delay are accepted before a fault and fall due during it, or the other way round. */
const DELAYS_SECONDS = [1, 2, 5]
/** A range can lack a leader for this long after a fault. */
const RECOVERY_MS = 15_000
const TOPICS = DELAYS_SECONDS.map((seconds) => `$delayed/${seconds}/delayed/after-${seconds}`)
const PUBLISH_EVERY_MS = 50
/** Maximum publishes in flight per client. */
const WINDOW = 16
const ANSWER_MS_MAX = 60_000

/**
 * Publishes delayed messages through random nodes, for two persistent QoS 2 subscribers. It keeps the history of the
 * whole run, so that it also finds a duplicate that arrives rounds later.
 */
export class DelayedWorkload {
  readonly #history = newHistory()
  readonly #checker: ChaosChecker
  readonly #cluster: Cluster
  readonly #random: Random
  readonly #publishers: Publisher[]
  readonly #subscribers: Subscriber[]
  #reordered = 0
  #timer: NodeJS.Timeout | undefined

  constructor(cluster: Cluster, checker: ChaosChecker, seed: number) {
    const random = seededRandom(seed ^ 0xde1a)
    const optionsOf = (name: string, i: number): PeerOptions => ({
      clientId: `delayed-${name}${i + 1}`,
      version: i % 2 === 0 ? 5 : 4,
      patienceMs: 3_000,
      redialMsMax: 400,
      surroundings: {
        dial: (handlers) => cluster.dial(random.below(cluster.size))(handlers),
        history: this.#history,
        random,
        now: () => performance.now(),
        later: (ms, callback) => void setTimeout(callback, ms),
      },
    })
    this.#checker = checker
    this.#cluster = cluster
    this.#random = random
    this.#publishers = [0, 1, 2].map(
      (i) => new Publisher({ ...optionsOf('publisher', i), topics: TOPICS, window: WINDOW }),
    )
    this.#subscribers = [0, 1].map(
      (i) =>
        new Subscriber({ ...optionsOf('subscriber', i), filter: 'delayed/#', qos: 2, ackMsMax: 3, refusable: true }),
    )
  }

  get clients(): Peer[] {
    return [...this.#subscribers, ...this.#publishers]
  }

  get counts(): Record<string, number> {
    return {
      delayedReordered: this.#reordered,
      delayedAcknowledged: this.#publishers.reduce((sum, { acknowledged }) => sum + acknowledged, 0),
      delayedDeliveries: this.#history.deliveries.length,
    }
  }

  async start(): Promise<void> {
    for (const peer of this.clients) peer.join()
    if (await untilReal(() => this.#subscribers.every(({ subscribed }) => subscribed), ANSWER_MS_MAX)) return
    throw new Error('The subscribers of delayed messages could not subscribe')
  }

  /** Starts publishing, until {@link calm} is called. */
  begin(): void {
    this.#timer = setInterval(() => {
      const publisher = this.#publishers[this.#random.below(this.#publishers.length)]!
      if (publisher.budget < WINDOW) publisher.produce(1)
      if (this.#random.below(50) === 0) publisher.drop()
    }, PUBLISH_EVERY_MS)
  }

  calm(): void {
    clearInterval(this.#timer)
    for (const publisher of this.#publishers) publisher.budget = 0
  }

  /** Waits for the remaining messages, until none has arrived for `silenceMs` beyond the longest delay. */
  async drain(silenceMs: number): Promise<void> {
    await untilReal(() => this.#publishers.every(({ idle }) => idle), ANSWER_MS_MAX)
    for (const { idle, clientId, waitsFor } of this.#publishers) {
      if (!idle) this.#checker.report('stuck', clientId, `its publishes are not acknowledged: ${waitsFor}`)
    }
    const { publishes, deliveries } = this.#history
    const hasAll = () =>
      publishes.every(({ id, outcome }) => outcome !== 'ok' || this.#subscribers.every(({ got }) => got.has(id)))
    for (let seen = -1; seen < deliveries.length && !hasAll();) {
      seen = deliveries.length
      await untilReal(() => deliveries.length > seen, Math.max(...DELAYS_SECONDS) * 1_000 + silenceMs)
    }
  }

  /** Checks the whole history, and reports each violation. */
  verify(): void {
    const failed = (fromMs: number, untilMs: number) =>
      this.#cluster.faultLog.between(fromMs - RECOVERY_MS, untilMs).length > 0
    const { violations, reordered } = checkDelayed(this.#history, failed)
    this.#reordered = reordered
    for (const detail of violations) this.#checker.report('delayed', '-', detail)
  }

  end(): void {
    this.calm()
    for (const peer of this.clients) peer.leave(false)
  }
}
