import { setTimeout as delay } from 'node:timers/promises'
import { type Random, seededRandom } from '../../../src/base/time/clock.ts'
import { untilReal } from '../durability/process-node.ts'
import { TestClient } from '../durability/test-client.ts'
import type { ChaosChecker } from './checker.ts'
import type { Cluster } from './cluster.ts'

const NO_MATCHING_SUBSCRIBERS = 0x10
const BETWEEN_MS = 300
const ANSWER_MS_MAX = 20_000
/** Without faults, a route is removed within this time after its subscriber has gone: one node lease plus a sweep. */
const ROUTE_MS_MAX = 40_000
const TRANSIENT = { clean: true, properties: { sessionExpiryInterval: 0 } }
/** Maximum filters that are checked at the end of a round. */
const FILTERS_MAX = 60
/** A retained counter rises to this value, by one every `COUNTER_STEP_MS`. */
const COUNTER_MAX = 30
const COUNTER_STEP_MS = 2
/** The session of a counter's persistent subscriber expires soon after its probe. */
const BRIEFLY_PERSISTENT = { properties: { sessionExpiryInterval: 5 } }

const until: typeof untilReal = (condition, ms) => untilReal(condition, Math.min(ms ?? ANSWER_MS_MAX, ANSWER_MS_MAX))

/**
 * Short-lived clients that check that a SUBACK on one node is effective on another, that a retained counter never falls,
 * and that departed subscribers leave no routes.
 */
export class Probes {
  readonly #cluster: Cluster
  readonly #checker: ChaosChecker
  readonly #random: Random
  #running = false
  #done: Promise<void> = Promise.resolve()
  #count = 0
  /** The filters of subscribers that have disconnected. */
  #filters: string[] = []
  /** Number of SUBACKs after which a publish on another node was accepted and delivered. */
  passed = 0
  /** Probes that missed their message during a fault of their nodes, or because the subscriber was disconnected. */
  excused = 0
  /** Subscribers that saw a retained counter only rise, and those that saw it fall during a fault. */
  readonly counters = { countersProbed: 0, countersExcused: 0 }

  constructor(cluster: Cluster, checker: ChaosChecker, seed: number) {
    this.#cluster = cluster
    this.#checker = checker
    this.#random = seededRandom(seed ^ 0x9e37)
  }

  begin(): void {
    this.#running = true
    this.#done = this.#loop()
  }

  async end(): Promise<void> {
    this.#running = false
    await this.#done
  }

  /** Checks that no node has a route for a departed subscriber. Call it when no fault is active. */
  async ghosts(): Promise<void> {
    const filters = this.#filters.splice(0).slice(-FILTERS_MAX)
    await Promise.all(
      this.#cluster.nodes.map(async ({ name }, node) => {
        const found = await this.#ghostsOn(node, filters).catch((error: unknown) => [String(error)])
        for (const filter of found)
          this.#checker.report('routes', filter, `${name} still has a route for a subscriber that has disconnected`)
      }),
    )
  }

  async #ghostsOn(node: number, filters: readonly string[]): Promise<string[]> {
    const endMs = performance.now() + ROUTE_MS_MAX
    let left = [...filters]
    const talker = new TestClient(this.#cluster.dial(node), untilReal)
    await talker.connect(`ghost-${node}-${++this.#count}`, TRANSIENT)
    while (left.length > 0 && performance.now() < endMs) {
      const still: string[] = []
      for (const filter of left) {
        if ((await publish(talker, filter, ++this.#count % 60_000)) !== NO_MATCHING_SUBSCRIBERS) still.push(filter)
      }
      left = still
      if (left.length > 0) await delay(BETWEEN_MS)
    }
    talker.drop()
    return left
  }

  async #loop(): Promise<void> {
    while (this.#running) {
      // Connection errors are expected under faults. The probe reports real violations itself.
      await this.#probe().catch(() => {})
      await this.#probeCounter().catch(() => {})
      await delay(BETWEEN_MS)
    }
  }

  async #probe(): Promise<void> {
    const { size } = this.#cluster
    const number = ++this.#count
    const topic = `p/${number}`
    const [at, from] = [this.#random.below(size), this.#random.below(size)]
    const beganMs = performance.now()
    const subscriber = new TestClient(this.#cluster.dial(at), until)
    const publisher = new TestClient(this.#cluster.dial(from), until)
    try {
      await publisher.connect(`probe-p${number}`, TRANSIENT)
      await subscriber.connect(`probe-s${number}`, TRANSIENT)
      this.#filters.push(topic)
      await subscriber.subscribe(topic, 1)
      const reasonCode = await publish(publisher, topic, 1)
      if (reasonCode >= 0x80) return
      if (reasonCode !== NO_MATCHING_SUBSCRIBERS) await until(() => subscriber.payloads.length > 0 || subscriber.closed)
      const got = subscriber.payloads.length > 0
      if (got) this.passed++
      const excused = [at, from].some((node) => this.#cluster.disturbedSince(node, beganMs)) || subscriber.closed
      if (!got && excused) this.excused++
      if (got || excused) return
      const how = reasonCode === NO_MATCHING_SUBSCRIBERS ? 'found no subscriber' : 'was accepted but never delivered'
      const [there, here] = [this.#cluster.nodes[at]!.name, this.#cluster.nodes[from]!.name]
      this.#checker.report(
        'suback',
        topic,
        `SUBACK on ${there}, then a publish on ${here} ${how} (${beganMs.toFixed(0)} ms)`,
      )
    } finally {
      publisher.drop()
      subscriber.drop()
    }
  }

  /** Subscribes to a retained counter while it rises. The seed chooses the nodes, the QoS levels and the kind of session. */
  async #probeCounter(): Promise<void> {
    const { size, nodes } = this.#cluster
    const random = this.#random
    const number = ++this.#count
    const topic = `p/${number}`
    const [qos, granted] = [random.below(2) as 0 | 1, random.below(3) as 0 | 1 | 2]
    const isPersistent = random.below(3) > 0
    const beganMs = performance.now()
    const subscriber = new TestClient(this.#cluster.dial(random.below(size)), until)
    const publisher = new TestClient(this.#cluster.dial(random.below(size)), until)
    try {
      await publisher.connect(`probe-p${number}`, TRANSIENT)
      await subscriber.connect(`probe-s${number}`, isPersistent ? BRIEFLY_PERSISTENT : TRANSIENT)
      const sent = { cmd: 'publish', topic, qos, retain: true, dup: false } as const
      for (let value = 1; value <= COUNTER_MAX; value++) {
        publisher.send({ ...sent, payload: String(value), messageId: value, properties: { messageExpiryInterval: 60 } })
        if (value === 3) subscriber.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic, qos: granted }] })
        await delay(COUNTER_STEP_MS)
      }
      await subscriber.expect('suback')
      await delay(BETWEEN_MS)
      const values = subscriber.payloads.map(Number)
      if (values.every((value, i) => i === 0 || value > values[i - 1]!)) this.counters.countersProbed++
      else if (nodes.some((_, node) => this.#cluster.disturbedSince(node, beganMs))) this.counters.countersExcused++
      else {
        const how = `published at QoS ${qos}, granted ${granted}, ${isPersistent ? 'persistent' : 'clean'}`
        this.#checker.report('retained', topic, `a retained counter arrived as ${values} (${how})`)
      }
    } finally {
      publisher.drop()
      subscriber.drop()
    }
  }
}

/** Publishes at QoS 1 and returns the reason code of the PUBACK. */
async function publish(talker: TestClient, topic: string, messageId: number): Promise<number> {
  talker.send({ cmd: 'publish', topic, payload: 'x', qos: 1, retain: false, dup: false, messageId })
  const { reasonCode } = await talker.expect('puback', messageId)
  return reasonCode ?? 0
}
