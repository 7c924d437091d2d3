/** Scripted consumers and publishers on a simulated cluster whose nodes are a given distance apart. */
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import { describeDisorder, findDisorder } from '../../faults/chaos/consumers/order.ts'
import { type Attempt, Worker, type WorkHabits } from '../../faults/chaos/consumers/worker.ts'
import type { World } from '../simulator/world.ts'
import { slowedBy } from './budget.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

export interface Habits extends WorkHabits<number> {
  filter?: string
  qos?: 1 | 2
  /** The Receive Maximum. */
  window?: number
  /** Default: MQTT 5 with a `window`, and otherwise MQTT 3.1.1. */
  version?: 4 | 5
  packetBytesMax?: number
  clean?: boolean
  /** The consumer sends no pings, so it must acknowledge within this time. Default: none. */
  keepAliveSeconds?: number
  machine?: Machine
}

/** One connection with its {@link Worker}. */
export class TrialConsumer {
  readonly client: ScriptedClient
  readonly worker: Worker<number>
  /** The payloads that it has acknowledged, in that order. */
  readonly done: number[] = []
  /** Resolves when the connection has ended. */
  readonly ended: Promise<void>
  /** Resolves when it has subscribed, or the broker has refused that. */
  readonly ready: Promise<void>
  readonly #world: World
  #pausedUntilMs = 0

  constructor(trial: ConsumerTrial, id: string, habits: Habits) {
    const { world } = trial.it
    const { machine = trial.follower, version = habits.window ? 5 : 4 } = habits
    this.#world = world
    this.client = new ScriptedClient(trial.it, machine, version)
    this.client.acknowledges = false
    this.worker = new Worker({
      name: id,
      habits,
      around: { now: () => world.elapsedMs, later: world.clock.after, random: world.random },
      attempts: trial.attempts,
      crash: () => this.client.leave('cut'),
    })
    this.client.onPublish = ({ qos, messageId, payload }) => {
      const job = Number(String(payload))
      this.worker.receive(job, qos, () => {
        if (qos > 0) this.client.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId: messageId! })
        this.done.push(job)
        trial.done.add(job)
      })
    }
    this.ended = new Promise((resolve) => {
      this.client.onClosed = () => {
        this.worker.end()
        resolve()
      }
    })
    this.ready = this.#subscribe(id, version, habits)
  }

  get heldMax(): number {
    return this.worker.heldMax
  }

  /** It starts no job before this time. */
  get pausedUntilMs(): number {
    return Math.max(this.#pausedUntilMs, this.#world.elapsedMs)
  }

  set pausedUntilMs(ms: number) {
    this.#pausedUntilMs = ms
    this.worker.pause()
    this.#world.at(ms, () => {
      if (this.#pausedUntilMs === ms) this.worker.resume()
    })
  }

  /** Finishes and acknowledges the running jobs, and then sends DISCONNECT. */
  async stop(): Promise<void> {
    this.worker.stop(() => this.client.leave('disconnect'))
    await this.#world.resolve(this.ended)
  }

  async #subscribe(id: string, version: 4 | 5, habits: Habits): Promise<void> {
    const { filter = 'data', qos = 1, window, clean = false, packetBytesMax = 1 << 20 } = habits
    const limits = { maximumPacketSize: packetBytesMax, ...(window && { receiveMaximum: window }) }
    const fields = version === 5 ? { properties: { ...(clean ? {} : PERSISTENT_SESSION.properties), ...limits } } : {}
    const { present } = await this.client.connect(id, { clean, keepalive: habits.keepAliveSeconds ?? 0, ...fields })
    if (!present && !this.client.closed) await this.client.subscribe(filter, qos)
  }
}

export class ConsumerTrial {
  readonly it: BrokerWorld
  readonly leader: Machine
  readonly follower: Machine
  /** The payloads that any consumer has acknowledged, in that order. Payloads count from 0. */
  readonly done = new Set<number>()
  /** Every delivery to any consumer, in the order of arrival. */
  readonly attempts: Attempt<number>[] = []
  published = 0
  readonly #publishers: ScriptedClient[] = []

  private constructor(it: BrokerWorld) {
    this.it = it
    this.leader = it.up.find(({ node }) => node!.ranges.led('inbox').length > 0)!
    this.follower = it.up.find((machine) => machine !== this.leader)!
  }

  /** Clients are 0.1 ms from their node. A `slowdown` gives the nodes a finite CPU. */
  static async start(apartMs = 1, settings: Partial<TenantSettings> = {}, slowdown = 0): Promise<ConsumerTrial> {
    const trial = new ConsumerTrial(
      await settle(new BrokerWorld({ seed: 1, nodes: 3, ...(slowdown > 0 && { costs: slowedBy(0) }) })),
    )
    const { it } = trial
    it.wires.delayMs = apartMs
    Object.assign(it.world.network.options, { delayMsMin: 0.1, delayMsMax: 0.1 })
    for (const { node } of it.up) node!.settings.set(TENANT as TenantId, settings)
    for (let i = 0; i < 10; i++) trial.#publishers.push(await connected(it, trial.leader, { id: `p${i}` }))
    for (const { budget } of it.up) Object.assign(budget?.costs ?? {}, slowedBy(slowdown))
    return trial
  }

  async connect(id: string, habits: Habits): Promise<TrialConsumer> {
    const consumer = new TrialConsumer(this, id, habits)
    await this.it.world.resolve(consumer.ready)
    return consumer
  }

  /** Starts a consumer, and another one `restartMs` after each has ended. Returns the growing list of them. */
  supervise(idOf: (start: number) => string, habits: Habits, restartMs = 100): TrialConsumer[] {
    const starts: TrialConsumer[] = []
    const start = () => {
      const machine = [habits.machine ?? this.follower, ...this.it.up].find(({ node }) => node !== null)!
      const consumer = new TrialConsumer(this, idOf(starts.length), { ...habits, machine })
      starts.push(consumer)
      void consumer.ended.then(() => this.it.world.clock.after(restartMs, start))
    }
    start()
    return starts
  }

  /** Describes each job that was processed out of order, or while another consumer held its key. The default key is the publisher. */
  disorder(keyOf: (payload: number) => string | number = (payload) => payload % 10): string[] {
    return findDisorder(this.attempts, (payload) => ({ key: keyOf(payload), rank: payload })).map(describeDisorder)
  }

  /** Creates a subscribed session and leaves it offline. */
  async register(id: string, habits: Habits): Promise<void> {
    const { client } = await this.connect(id, habits)
    // An unfinished SUBSCRIBE would be completed by the next connection, before its backlog.
    await this.wait(500)
    client.leave('disconnect')
    await this.wait(500)
  }

  /** Publishes at an even rate, until all are acknowledged. Publisher `n` sends the payloads that end in `n`. */
  async publish(
    count: number,
    perSecond = 4_000,
    { bytes = 0, topicOf, ...options }: PublishOptions = {},
  ): Promise<void> {
    const acks = []
    const step = Math.ceil(perSecond / 100)
    for (let i = 1; i <= count; i++) {
      const payload = String(this.published).padEnd(bytes)
      const topic = topicOf?.(this.published) ?? 'data'
      acks.push(this.#publishers[this.published++ % 10]!.publish(topic, payload, options))
      if (i % step === 0) await this.wait((1_000 * step) / perSecond)
    }
    const refused = (await this.it.world.resolve(Promise.all(acks))).find(({ code }) => code !== 0)
    if (refused !== undefined) throw new Error(`A publish was refused with ${refused.code}`)
  }

  async queued(id: string): Promise<number> {
    const key = { tenant: TENANT as TenantId, inbox: id as InboxId }
    return (await this.it.world.resolve(this.leader.node!.dataPlane.parts.inbox.head(key)))!.queuedMessages
  }

  async wait(ms: number): Promise<void> {
    await this.it.world.resolve(new Promise<void>((resolve) => void this.it.world.clock.after(ms, resolve)))
  }

  /** Returns the time in ms until the consumers have acknowledged this many different messages. */
  async msUntil(count = this.published): Promise<number> {
    const { world } = this.it
    const startMs = world.elapsedMs
    await world.runUntil(() => this.done.size >= count, 100_000)
    return world.elapsedMs - startMs
  }
}

type PublishOptions = NonNullable<Parameters<ScriptedClient['publish']>[2]> & {
  bytes?: number
  topicOf?: (payload: number) => string
}
