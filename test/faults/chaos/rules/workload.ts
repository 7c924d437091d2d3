/** The clients that send messages through rules, in the simulator and in the chaos run. */
import type { IConnectPacket, Packet } from 'mqtt-packet'
import { newHistory, type Publish } from '../../durability/checker.ts'
import { idOf, type Peer, type PeerOptions, payloadOf, type Version } from '../../durability/peer.ts'
import { Publisher } from '../../durability/publisher.ts'
import { Subscriber } from '../../durability/subscriber.ts'
import { WillClient } from '../clients.ts'
import type { StreamCluster } from '../streams/workload.ts'
import { checkRules, type Origin, type RuleRun } from './checker.ts'
import { identify, inputOf, type Routed, RULES } from './model.ts'

const STREAM = { name: 'ruled', filters: ['rules/#'], retentionMs: 86_400_000, retentionBytes: 2 ** 30, partitions: 2 }
const TOPICS = ['rules/in/a', 'rules/in/b', 'rules/old/a', 'rules/old/c']
const WINDOW = 16

/** Publishes through a random node. It rejects, or never settles, unless the message is acknowledged. */
export type Call = (message: Routed & { qos: 1 | 2 }) => Promise<unknown>

/** What the workload needs from a cluster. Its clients belong to the default tenant. */
export interface RuleCluster extends Omit<StreamCluster, 'failed'>, Pick<RuleRun, 'mayOvertake'> {
  /** Replaces the tenant's rules. */
  save(rules: readonly object[]): Promise<void>
  /** The origins that need no MQTT connection. */
  calls: Partial<Record<Origin, Call>>
}

class InputPublisher extends Publisher {
  protected override send(packet: Packet): void {
    super.send(packet.cmd === 'publish' ? { ...packet, payload: inputOf(idOf(packet)) } : packet)
  }
}

class InputWillClient extends WillClient {
  protected override get introduction(): Partial<IConnectPacket> {
    const will = super.introduction.will!
    return { will: { ...will, payload: Buffer.from(inputOf(idOf(will))) } }
  }
}

class OutputSubscriber extends Subscriber {
  protected override received(packet: Packet): void {
    if (packet.cmd !== 'publish') return super.received(packet)
    super.received({ ...packet, payload: payloadOf(identify({ topic: packet.topic, payload: `${packet.payload}` })) })
  }
}

/**
 * Sends inputs from every origin. One persistent QoS 2 session and a stream receive the originals together with their
 * outputs, and a second session receives only outputs.
 */
export class RuleWorkload {
  /** What the last {@link verify} counted. */
  counts: Record<string, number> = {}
  readonly #cluster: RuleCluster
  readonly #history = newHistory()
  readonly #blind = new Set<string>()
  readonly #publishers: Publisher[]
  readonly #wills: WillClient[]
  readonly #subscribers: Subscriber[]
  /** Identifies the current period of load. Null between two. */
  #period: object | null = null

  constructor(cluster: RuleCluster) {
    this.#cluster = cluster
    const delayed = TOPICS.map((topic) => `$delayed/1/${topic}`)
    this.#publishers = [
      new InputPublisher({ ...this.#options('publish-a', 5), topics: TOPICS, window: WINDOW }),
      new InputPublisher({ ...this.#options('publish-b', 4), topics: TOPICS, window: WINDOW }),
      new InputPublisher({ ...this.#options('publish-c', 5), topics: TOPICS, window: WINDOW, qos: 2 }),
      new InputPublisher({ ...this.#options('delayed-a', 5), topics: delayed, window: WINDOW }),
    ]
    this.#wills = [
      new InputWillClient(this.#options('will-a', 5), true, 'rules/in'),
      new InputWillClient(this.#options('will-b', 4), false, 'rules/old'),
    ]
    const subscription = { qos: 2, ackMsMax: 3, refusable: true } as const
    // The chaos run splits the inbox ranges between these two client ids.
    this.#subscribers = [
      new OutputSubscriber({ ...this.#options('all', 5), ...subscription, filter: 'rules/#' }),
      new OutputSubscriber({ ...this.#options('', 4), ...subscription, clientId: 'alerted', filter: 'rules/out/#' }),
    ]
  }

  get clients(): Peer[] {
    return [...this.#subscribers, ...this.#publishers, ...this.#wills]
  }

  /** Saves the rules, creates the stream and connects. Call {@link begin} once {@link waiting} is null. */
  async start(): Promise<void> {
    await this.#cluster.save(RULES)
    await this.#cluster.create(STREAM)
    for (const peer of this.clients) peer.join()
  }

  /** Starts a period of load, which lasts until {@link calm} is called. */
  begin(everyMs: number): void {
    const { random, later, calls } = this.#cluster
    const period = {}
    this.#period = period
    const step = () => {
      if (this.#period !== period) return
      const publisher = this.#oneOf(this.#publishers)
      if (publisher.budget < WINDOW) publisher.produce(1 + random.below(2))
      // The publisher then repeats what is in flight, while its first node may still be routing it.
      if (random.below(20) === 0) later(random.below(15), () => publisher.drop())
      if (random.below(4) === 0) this.#call(this.#oneOf(Object.keys(calls) as Origin[]))
      if (random.below(10) === 0) this.#oneOf(this.#wills).drop()
      if (random.below(100) === 0) this.#oneOf(this.#subscribers).drop()
      later(everyMs, step)
    }
    step()
  }

  calm(): void {
    this.#period = null
    for (const publisher of this.#publishers) publisher.budget = 0
  }

  /** Describes a client that still waits for the broker, or returns null. */
  get waiting(): string | null {
    const publisher = this.#publishers.find(({ idle }) => !idle)
    if (publisher !== undefined) return `${publisher.clientId} is not acknowledged: ${publisher.waitsFor}`
    const peer = this.clients.find(({ online }) => !online) ?? this.#subscribers.find(({ subscribed }) => !subscribed)
    return peer === undefined ? null : `${peer.clientId} has no CONNACK or no SUBACK`
  }

  /** Checks the whole history, and returns the violations. Until all messages have arrived, these include `lost`. */
  async verify(): Promise<string[]> {
    const { list, mayOvertake } = this.#cluster
    const records = await list(STREAM.name, identify)
    const { violations, counts } = checkRules({ history: this.#history, records, blind: this.#blind, mayOvertake })
    this.counts = counts
    return violations
  }

  end(): void {
    this.#period = null
    for (const peer of this.clients) peer.leave(false)
  }

  #call(origin: Origin): void {
    const { calls, now } = this.#cluster
    const { publishes } = this.#history
    const id = `rules-${origin}-${publishes.length}`
    const [topic, qos] = [this.#oneOf(TOPICS), this.#oneOf([1, 2] as const)]
    const unanswered = { sends: 1, sentMs: now(), answeredMs: null, outcome: 'unknown' } as const
    const publish: Publish = { id, publisher: id, number: 1, topic, qos, ...unanswered }
    publishes.push(publish)
    calls[origin]!({ topic, qos, payload: inputOf(id) }).then(
      () => Object.assign(publish, { outcome: 'ok', answeredMs: now() }),
      () => {},
    )
  }

  #options(name: string, version: Version): PeerOptions {
    const clientId = `rules-${name}`
    if (version === 4) this.#blind.add(clientId)
    const surroundings = { ...this.#cluster, history: this.#history }
    return { clientId, version, patienceMs: 3_000, redialMsMax: 400, surroundings }
  }

  #oneOf<Item>(items: readonly Item[]): Item {
    return items[this.#cluster.random.below(items.length)]!
  }
}
