/** The clients of the upgrade test: publishers, persistent subscribers, a shared group, retained messages and wills. */
import { setTimeout as delay } from 'node:timers/promises'
import { until } from '../../support/wait.ts'
import { Client, type ConnectOptions } from '../client.ts'
import { Publisher, type PublisherState, Subscriber } from './clients.ts'
import { keyOf, type Published, type Receiver, violations } from './ledger.ts'

/** Acknowledgements that each publisher must get on each node, at each step of the upgrade. */
const PROGRESS = 10
/** How long to watch for duplicates after everything has arrived. */
const QUIET_MS = 2_000
const CENTURY_SECONDS = 100 * 365 * 86_400

interface Subscription {
  filter: string
  qos: 1 | 2
}

const SESSION: Subscription = { filter: 'load/#', qos: 2 }
const SHARED: Subscription = { filter: '$share/workers/load/#', qos: 2 }

/** Further shared subscriptions to `load/#`. */
export interface Groups {
  /** Each has a member on every node. */
  online: readonly Subscription[]
  /** Each has one member, which returns at the end and must then get every topic in order. */
  offline: readonly Subscription[]
}

/** What the clients remember, as JSON. Each list is in the order in which the constructor creates its objects. */
export interface WorkloadState {
  step: number
  wills: Published[]
  publishers: PublisherState[]
  subscribers: number[][]
  arrivals: Receiver['arrivals'][]
}

export class Workload {
  readonly #ports: readonly number[]
  readonly #publishers: Publisher[] = []
  readonly #retainer: Publisher
  readonly #subscribers: Subscriber[] = []
  /** They subscribe before the upgrade and return after it. */
  readonly #offline: Subscriber[]
  readonly #receivers: Receiver[] = []
  readonly #wills: Published[] = []
  #step = 0

  constructor(ports: readonly number[], groups: Groups = { online: [], offline: [] }) {
    this.#ports = ports
    const receiver = (name: string, ordered: boolean, qos: 1 | 2) => {
      this.#receivers.push({ name, ordered, qos, arrivals: [] })
      return this.#receivers.at(-1)!
    }
    const subscriber = (id: string, node: number, protocolVersion: 4 | 5, { filter, qos } = SESSION) =>
      new Subscriber(id, ports, node, { filter, receiver: receiver(id, true, qos), protocolVersion })
    for (const [i, { filter, qos }] of [SHARED, ...groups.online].entries()) {
      const group = { filter, receiver: receiver(filter, false, qos), protocolVersion: 5 } as const
      for (const node of ports.keys()) this.#subscribers.push(new Subscriber(`member-${i}-${node}`, ports, node, group))
    }
    for (const node of ports.keys()) {
      this.#subscribers.push(subscriber(`subscriber-${node}`, node, node === 0 ? 4 : 5))
      for (const qos of [1, 2] as const) {
        const id = `qos${qos}-${node}`
        this.#publishers.push(
          new Publisher(id, ports, node, { topic: () => `load/${id}`, qos, retain: false, inFlightMax: 8 }),
        )
      }
    }
    this.#offline = [SESSION, ...groups.offline].map((each, i) => subscriber(`offline-${i}`, 0, 5, each))
    const topic = () => `load/retained/${this.#step}`
    this.#retainer = new Publisher('retainer', ports, 0, { topic, qos: 1, retain: true, inFlightMax: 1 })
    this.#publishers.push(this.#retainer)
  }

  get acknowledged(): number {
    return this.#publishers.reduce((sum, { acknowledged }) => sum + acknowledged, 0)
  }

  async start(): Promise<void> {
    const subscribers = [...this.#subscribers, ...this.#offline]
    for (const subscriber of subscribers) subscriber.start()
    await until('all subscriptions', () => subscribers.every(({ isSubscribed }) => isSubscribed))
    for (const subscriber of this.#offline) subscriber.stop()
    for (const publisher of this.#publishers) publisher.start()
    // Its delay outlasts the upgrade. It is due when `finish` ends its session.
    const delayed = await this.#connectWithWill(0, 'delayed', 'acknowledged', { clean: false }, CENTURY_SECONDS)
    delayed.drop()
  }

  /** Stops the clients, and returns their state. Throws if one of them has seen a protocol violation. */
  save(): WorkloadState {
    this.stop()
    const problems = this.#clients.flatMap(({ problems }) => problems)
    if (problems.length > 0) throw new Error(problems.join('\n'))
    return {
      step: this.#step,
      wills: this.#wills,
      publishers: this.#publishers.map((publisher) => publisher.save()),
      subscribers: [...this.#subscribers, ...this.#offline].map((subscriber) => subscriber.save()),
      arrivals: this.#receivers.map(({ arrivals }) => arrivals),
    }
  }

  /** Takes the place of `start`: the clients continue where those of a workload with the same groups have stopped. */
  resume({ step, wills, publishers, subscribers, arrivals }: WorkloadState): void {
    this.#step = step
    this.#wills.push(...wills)
    for (const [i, publisher] of this.#publishers.entries()) publisher.restore(publishers[i]!)
    for (const [i, subscriber] of [...this.#subscribers, ...this.#offline].entries())
      subscriber.restore(subscribers[i]!)
    for (const [i, receiver] of this.#receivers.entries()) receiver.arrivals = arrivals[i]!
    for (const client of [...this.#publishers, ...this.#subscribers]) client.start()
  }

  /** Moves every client through every node, and makes wills due and withdraws them on each node. */
  async exercise(): Promise<void> {
    this.#step++
    for (const node of this.#ports.keys()) {
      for (const clean of [true, false]) {
        const name = `${this.#step}-${node}-${clean ? 'clean' : 'persistent'}`
        const dropped = await this.#connectWithWill(node, `dropped-${name}`, 'acknowledged', { clean })
        dropped.drop()
        const leaving = await this.#connectWithWill(node, `withdrawn-${name}`, 'forbidden', { clean })
        await leaving.disconnect()
      }
      await this.progress()
      this.move()
    }
  }

  /** Drops every connection, so that its client continues on the next node. */
  move(): void {
    for (const client of [...this.#publishers, ...this.#subscribers]) client.move()
  }

  /** Waits until every publisher has got further acknowledgements, and every subscriber is online. */
  async progress(count = PROGRESS): Promise<void> {
    const goals = this.#publishers.map(({ acknowledged }) => acknowledged + count)
    const stuck = () => [
      ...this.#publishers.filter(({ acknowledged }, i) => acknowledged < goals[i]!),
      ...this.#subscribers.filter(({ isOnline }) => !isOnline),
    ]
    await until(
      () => `progress of ${stuck().map(({ id }) => id)}`,
      () => stuck().length === 0,
    )
  }

  /** Leaves clients with wills on a node that is about to stop. */
  async beforeStop(node: number): Promise<void> {
    for (const clean of [true, false]) {
      await this.#connectWithWill(
        node,
        `stopped-${this.#step}-${node}-${clean ? 'clean' : 'persistent'}`,
        'acknowledged',
        {
          clean,
        },
      )
    }
  }

  /** Stops publishing, waits for all deliveries and returns the violations. */
  async finish(): Promise<string[]> {
    for (const publisher of this.#publishers) publisher.paused = true
    await until('the last acknowledgements', () => this.#publishers.every(({ isIdle }) => isIdle))
    const early = this.#receivers.filter(({ arrivals }) => arrivals.some(({ topic }) => topic === 'load/will/delayed'))
    await (await Client.connect(this.#ports[1]!, 'will-delayed', { clean: true })).disconnect()
    for (const subscriber of this.#offline) subscriber.start()
    const judge = () => this.#receivers.flatMap((receiver) => violations(this.#published, receiver))
    // Judging blocks the subscribers, which run in this process, so it waits until enough messages have arrived.
    const accepted = this.#published.filter(({ outcome }) => outcome === 'acknowledged')
    const acknowledged = new Set(accepted.map(keyOf)).size
    const isComplete = () =>
      this.#receivers.every(({ arrivals }) => arrivals.length >= acknowledged) &&
      !judge().some((line) => line.includes(': lost '))
    // After a timeout, the result lists what is missing.
    await until('all deliveries', isComplete).catch(() => {})
    await delay(QUIET_MS)
    return [
      ...early.map(({ name }) => `${name}: the delayed will arrived early`),
      ...judge(),
      ...(await this.#retainedViolations()),
      ...this.#clients.flatMap(({ problems }) => problems),
    ]
  }

  stop(): void {
    for (const client of this.#clients) client.stop()
  }

  /** The totals so far, and the longest pause of a publisher since the previous call. */
  summary(): string {
    const gapMs = Math.max(...this.#publishers.map(({ longestGapMs }) => longestGapMs))
    for (const publisher of this.#publishers) publisher.longestGapMs = 0
    const messages = this.#publishers.flatMap(({ published }) => published)
    const count = (outcome: string) => messages.filter((message) => message.outcome === outcome).length
    const deliveries = this.#receivers.reduce((sum, { arrivals }) => sum + arrivals.length, 0)
    return `${count('acknowledged')} acknowledged, ${count('refused')} refused, ${this.#wills.length} wills, ${deliveries} deliveries, longest pause ${(gapMs / 1000).toFixed(1)} s`
  }

  get #clients(): (Publisher | Subscriber)[] {
    return [...this.#publishers, ...this.#subscribers, ...this.#offline]
  }

  get #published(): Published[] {
    return [...this.#publishers.flatMap(({ published }) => published), ...this.#wills]
  }

  /** A refused CONNECT is tried again under another name, because its will may or may not have been stored. */
  async #connectWithWill(
    node: number,
    name: string,
    outcome: Published['outcome'],
    options: ConnectOptions,
    willDelayInterval = 0,
  ): Promise<Client> {
    let attempt = 0
    return await until(`a connection with the will ${name}`, async () => {
      const unique = attempt++ === 0 ? name : `${name}-attempt-${attempt}`
      const message: Published = { topic: `load/will/${unique}`, sequence: 1, qos: 2, outcome: 'refused' }
      this.#wills.push(message)
      const will = {
        topic: message.topic,
        payload: Buffer.from('1'),
        qos: 2,
        properties: { willDelayInterval },
      } as const
      const client = await Client.connect(this.#ports[node]!, `will-${unique}`, { ...options, will }).catch(
        () => undefined,
      )
      if (client !== undefined) message.outcome = outcome
      return client
    })
  }

  /** On every node, each topic must retain its last acknowledged message, or a later one that was refused. */
  async #retainedViolations(): Promise<string[]> {
    const acknowledged = this.#retainer.published.filter(({ outcome }) => outcome === 'acknowledged')
    const last = new Map(acknowledged.map(({ topic, sequence }) => [topic, sequence]))
    const found: string[] = []
    for (const [node, port] of this.#ports.entries()) {
      const client = await Client.connect(port, 'retained-reader', { clean: true })
      await client.subscribe('load/retained/#', 0)
      const retained = (topic: string) =>
        client.packets.flatMap((packet) =>
          packet.cmd === 'publish' && packet.topic === topic ? [Number(packet.payload)] : [],
        )[0]
      await until('retained messages', () => [...last.keys()].every(retained)).catch(() => {})
      for (const [topic, sequence] of last) {
        if ((retained(topic) ?? 0) < sequence)
          found.push(`n${node + 1} retains ${topic} #${retained(topic)}, not #${sequence}`)
      }
      await client.disconnect()
    }
    return found
  }
}
