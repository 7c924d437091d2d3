/** Runs one scenario. builds.ts replaces `BrokerWorld` and `settle` with a release's own, so use only what all releases have. */
import { seededRandom } from '../../../src/base/time/clock.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { type Attempt, NEVER, Worker } from '../../faults/chaos/consumers/worker.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient, TENANT } from '../../simulation/world/scripted-client.ts'
import { settle } from '../../simulation/world/settled-cluster.ts'
import { BrokerWorld } from '../../simulation/world/world.ts'
import type { Outcome } from './losses.ts'
import type { ConsumerPlan, Scenario } from './scenario.ts'

const FILTERS = { session: 'data', group: '$share/g/data', 'ordered group': '$oshare/g/data' }
const DECLARED_FILTER = 'data/#'
/** The good jobs of a declared group have this many topics, which are its ordering keys. */
const KEYS = 20
const PUBLISHERS = 10
const PUBLISH_STEP_MS = 250
const RECONNECT_MS = 1_000
/** A message is timely if it is handled within this time after the load has ended and the last consumer has joined. */
const TIMELY_MS = 20_000
/** A run ends when no new message was handled for this long, or at the latest after {@link DRAIN_MS_MAX}. */
const QUIET_MS = 40_000
const DRAIN_MS_MAX = 1_000_000

export async function simulate(scenario: Scenario): Promise<Outcome | null> {
  const it = await startCluster(scenario)
  const { world } = it
  if (scenario.isDeclared && !(await declareGroup(it, scenario))) return null
  const handled = new Set<number>()
  let loadStartMs = NEVER
  const crashesOn = (number: number) =>
    isWithin(scenario.badJobs, number) || isWithin(scenario.outageMs, world.elapsedMs - loadStartMs)
  const consumers = scenario.consumers.map((_, index) => new Consumer(it, scenario, index, handled, crashesOn))
  const publishers: ScriptedClient[] = []
  for (let i = 0; i < PUBLISHERS; i++) publishers.push(await connected(it, it.up[0]!, { id: `p${i}`, keepalive: 0 }))
  let published = 0
  let good = 0
  const publish = async (messages: number, seconds: number) => {
    const first = published
    const steps = (seconds * 1_000) / PUBLISH_STEP_MS
    for (let step = 1; step <= steps; step++) {
      for (; published < first + (messages * step) / steps; published++) {
        const topic = topicOf(scenario, published)
        void publishers[published % PUBLISHERS]!.publish(topic, String(published), { qos: scenario.qos })
        if (!isWithin(scenario.badJobs, published)) good++
      }
      await world.run(PUBLISH_STEP_MS)
    }
  }

  if (scenario.backlog > 0) {
    const client = await world.resolve(consumers[0]!.connect())
    client.onClosed = () => {}
    client.leave('disconnect')
    await world.run(1_000)
    await publish(scenario.backlog, 2)
    await world.run(2_000)
  }
  for (const consumer of consumers) {
    const { joinsMs } = consumer.plan
    if (joinsMs === undefined) await world.resolve(consumer.connect())
    else consumer.connectAfter(joinsMs)
  }
  const joinedMs = world.elapsedMs + Math.max(...scenario.consumers.map(({ joinsMs = 0 }) => joinsMs))
  loadStartMs = world.elapsedMs
  for (const [messages, seconds] of scenario.load) await publish(messages, seconds)

  /** Returns whether any new message was handled. */
  const drain = async (ms: number) => {
    const before = handled.size
    const endMs = world.elapsedMs + ms
    await world.runUntil(() => handled.size === good || world.elapsedMs >= endMs, ms)
    return handled.size > before
  }
  await drain(Math.max(0, joinedMs - world.elapsedMs) + TIMELY_MS)
  const timely = consumers.map(({ count }) => count)
  for (let ms = 0; ms < DRAIN_MS_MAX; ms += QUIET_MS) if (!(await drain(QUIET_MS))) break

  const newestFrom = published - Math.min(published, scenario.limit) / 2
  return {
    total: handled.size,
    newest: scenario.policy === 'oldest' ? [...handled].filter((number) => number >= newestFrom).length : 0,
    ...((scenario.badJobs ?? scenario.outageMs) && { unfinished: good - handled.size }),
    consumers: consumers.map(({ disconnects, heldMax }, index) => ({ timely: timely[index]!, disconnects, heldMax })),
  }
}

function isWithin(bounds: [number, number] | undefined, value: number): boolean {
  return bounds !== undefined && bounds[0] <= value && value <= bounds[1]
}

function topicOf({ isDeclared, badJobs }: Scenario, number: number): string {
  if (!isDeclared) return 'data'
  return isWithin(badJobs, number) ? `data/bad-${number}` : `data/${number % KEYS}`
}

/** Returns false for a release without declared groups. */
async function declareGroup({ world, up }: BrokerWorld, { queue, policy }: Scenario): Promise<boolean> {
  // Up to release 0.8.0, the data plane was named `services`.
  const node = up[0]!.node!
  const groups = (node.dataPlane ?? Reflect.get(node, 'services')).parts?.groups
  if (groups === undefined) return false
  const orderKey = queue === 'ordered group' ? 'topic' : 'none'
  await world.resolve(groups.create(TENANT as TenantId, 'g', { filter: DECLARED_FILTER, orderKey, dropPolicy: policy }))
  return true
}

async function startCluster({ nodes, limit, policy }: Scenario): Promise<BrokerWorld> {
  const it = new BrokerWorld({ seed: 1, nodes })
  if (nodes > 1) await settle(it)
  else {
    it.start(it.machines[0]!)
    await it.untilReady()
  }
  it.wires.delayMs = 1
  Object.assign(it.world.network.options, { delayMsMin: 0.1, delayMsMax: 0.1 })
  for (const { node } of it.up) {
    node!.settings.set(TENANT as TenantId, {
      queueOrderedGroups: true,
      queueMessagesMax: limit,
      queueDropPolicy: policy,
      groupQueueMessagesMax: limit,
      groupQueueDropPolicy: policy,
    })
  }
  return it
}

/** A client that reconnects whenever its connection ends. Its session is persistent, unless its group is declared. */
class Consumer {
  readonly plan: ConsumerPlan
  /** The number of messages that it was the first to acknowledge. */
  count = 0
  disconnects = 0
  heldMax = 0
  readonly #it: BrokerWorld
  readonly #scenario: Scenario
  readonly #index: number
  readonly #handled: Set<number>
  readonly #crashesOn: (number: number) => boolean

  constructor(
    it: BrokerWorld,
    scenario: Scenario,
    index: number,
    handled: Set<number>,
    crashesOn: (number: number) => boolean,
  ) {
    this.plan = scenario.consumers[index]!
    this.#it = it
    this.#scenario = scenario
    this.#index = index
    this.#handled = handled
    this.#crashesOn = crashesOn
  }

  connectAfter(ms: number): void {
    const { world } = this.#it
    world.clock.after(ms, () => void this.connect().catch((error) => world.fail(error)))
  }

  async connect(): Promise<ScriptedClient> {
    const { world, up } = this.#it
    const { version, window, keepAliveSeconds: keepalive = 0 } = this.plan
    const name = `c${this.#index}`
    const client = new ScriptedClient(this.#it, up[(this.#index + 1) % up.length]!, version)
    const attempts: Attempt<number>[] = []
    // Each build draws differently from the world's randomness, so the job times have their own.
    const around = { now: () => world.elapsedMs, later: world.clock.after, random: seededRandom(this.#index + 1) }
    const crash = () => {
      client.leave('cut')
      this.connectAfter(RECONNECT_MS)
    }
    const worker = new Worker({ name, habits: { ...this.plan, crashesOn: this.#crashesOn }, around, attempts, crash })
    client.acknowledges = false
    client.onPublish = ({ qos, messageId, payload }) => {
      const number = Number(String(payload))
      worker.receive(number, qos, () => {
        client.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId: messageId! })
        if (!this.#handled.has(number)) this.count++
        this.#handled.add(number)
      })
      this.heldMax = Math.max(this.heldMax, worker.heldMax)
    }
    client.onClosed = () => {
      if (worker.endedMs !== NEVER) return
      worker.end()
      this.disconnects++
      this.connectAfter(RECONNECT_MS)
    }
    const { isDeclared: clean = false, queue, qos } = this.#scenario
    const properties = { ...(!clean && PERSISTENT_SESSION.properties), ...(window && { receiveMaximum: window }) }
    const connack = await client.connect(name, { clean, keepalive, ...(version === 5 && { properties }) })
    if (connack.code !== 0) throw new Error(`The CONNECT of ${name} was refused with ${connack.code}`)
    if (keepalive > 0) this.#keepAlive(client, keepalive * 1_000, attempts)
    if (connack.present) return client
    const { code } = await client.subscribe(clean ? `$share/g/${DECLARED_FILTER}` : FILTERS[queue], qos)
    if (code !== qos) throw new Error(`The SUBSCRIBE of ${name} was refused with ${code}`)
    return client
  }

  /** Pings once per interval. Like mqtt.js, it closes the connection unless it reads the response within half an interval. */
  #keepAlive(client: ScriptedClient, intervalMs: number, attempts: readonly Attempt<number>[]): void {
    const { clock } = this.#it.world
    clock.after(intervalMs, () => {
      if (client.closed) return
      let isRead = () => false
      client.onPacket = ({ cmd }) => {
        if (cmd !== 'pingresp') return
        const ahead = attempts.at(-1)
        isRead = () => !this.plan.blocks || ahead?.finishedMs !== NEVER
      }
      client.send({ cmd: 'pingreq' })
      clock.after(intervalMs / 2, () => {
        if (!isRead()) client.leave('cut')
      })
      this.#keepAlive(client, intervalMs, attempts)
    })
  }
}
