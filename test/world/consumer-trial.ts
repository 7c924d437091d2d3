/** Scripted consumers and publishers on a simulated cluster whose nodes are a given distance apart. */
import type { IPublishPacket } from 'mqtt-packet'
import type { InboxId, TenantId } from '../../src/base/ids.ts'
import type { TenantSettings } from '../../src/plugin/index.ts'
import { slowedBy } from './budget.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

export interface Habits {
  filter?: string
  qos?: 1 | 2
  /** The Receive Maximum. Without it, the consumer speaks MQTT 3.1.1. */
  window?: number
  packetBytesMax?: number
  clean?: boolean
  /** The time for each message, one after the other. */
  workMs?: number
  /** The time for each message, all in parallel. */
  lateMs?: number
  /** Acknowledges only when it has this many messages. */
  batch?: number
  omits?: (payload: number) => boolean
  machine?: Machine
}

export class TrialConsumer {
  readonly client: ScriptedClient
  readonly done: number[] = []
  heldMax = 0
  pausedUntilMs = 0
  #batch: IPublishPacket[] = []

  constructor(trial: ConsumerTrial, habits: Habits) {
    const { world } = trial.it
    const { workMs = 0, lateMs = 0, batch = 1 } = habits
    this.client = new ScriptedClient(trial.it, habits.machine ?? trial.follower, habits.window ? 5 : 4)
    this.client.acknowledges = false
    const finish = (packet: IPublishPacket) => {
      if (this.client.closed || this.#batch.push(packet) < batch) return
      for (const { qos, messageId, payload } of this.#batch.splice(0)) {
        this.client.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId: messageId! })
        this.done.push(Number(String(payload)))
        trial.done.add(Number(String(payload)))
      }
    }
    this.client.onPublish = (packet) => {
      this.heldMax = Math.max(this.heldMax, this.client.got.length + 1 - this.done.length)
      if (habits.omits?.(Number(String(packet.payload)))) return
      this.pausedUntilMs = Math.max(this.pausedUntilMs, world.elapsedMs) + workMs
      const delayMs = this.pausedUntilMs + lateMs - world.elapsedMs
      if (delayMs === 0) finish(packet)
      else world.clock.after(delayMs, () => finish(packet))
    }
  }
}

export class ConsumerTrial {
  readonly it: BrokerWorld
  readonly leader: Machine
  readonly follower: Machine
  /** The payloads that any consumer has acknowledged, in that order. Payloads count from 0. */
  readonly done = new Set<number>()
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
    const { filter = 'data', qos = 1, window, clean = false, packetBytesMax = 1 << 20 } = habits
    const consumer = new TrialConsumer(this, habits)
    const limits = { receiveMaximum: window!, maximumPacketSize: packetBytesMax }
    const fields = window ? { properties: { ...(clean ? {} : PERSISTENT_SESSION.properties), ...limits } } : {}
    const { present } = await this.it.world.resolve(consumer.client.connect(id, { clean, keepalive: 0, ...fields }))
    if (!present) await this.it.world.resolve(consumer.client.subscribe(filter, qos))
    return consumer
  }

  /** Creates a subscribed session and leaves it offline. */
  async register(id: string, habits: Habits): Promise<void> {
    ;(await this.connect(id, habits)).client.leave('disconnect')
    await this.wait(1_000)
  }

  /** Publishes at an even rate, until all are acknowledged. Publisher `n` sends the payloads that end in `n`. */
  async publish(count: number, perSecond = 4_000, { bytes = 0, ...options }: PublishOptions = {}): Promise<void> {
    const acks = []
    const step = Math.ceil(perSecond / 100)
    for (let i = 1; i <= count; i++) {
      const payload = String(this.published).padEnd(bytes)
      acks.push(this.#publishers[this.published++ % 10]!.publish('data', payload, options))
      if (i % step === 0) await this.wait((1_000 * step) / perSecond)
    }
    const refused = (await this.it.world.resolve(Promise.all(acks))).find(({ code }) => code !== 0)
    if (refused !== undefined) throw new Error(`A publish was refused with ${refused.code}`)
  }

  async queued(id: string): Promise<number> {
    const key = { tenant: TENANT as TenantId, inbox: id as InboxId }
    return (await this.it.world.resolve(this.leader.node!.services.parts.inbox.head(key)))!.queuedMessages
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

type PublishOptions = NonNullable<Parameters<ScriptedClient['publish']>[2]> & { bytes?: number }
