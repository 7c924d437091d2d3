import { PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import type { BrokerWorld } from './world.ts'

const DRAIN_MS_MAX = 30_000

interface Pair {
  topic: string
  publisher: ScriptedClient
  /** The payloads of its topic that have arrived, in order. */
  got: string[]
  sent: number
}

/**
 * Publishers with one QoS 1 message in flight. Each has a persistent subscriber, or all send to one group. The
 * clients are spread over all nodes.
 */
export class Pairs {
  readonly #it: BrokerWorld
  readonly #pairs: Pair[]
  readonly #subscribers: ScriptedClient[]
  #refused = 0
  #isRunning = false

  /** @param members the size of the group, if there is one */
  static async connect(it: BrokerWorld, count: number, members?: number): Promise<Pairs> {
    const topics = Array.from({ length: count }, (_, i) => `scale/${i}`)
    const filters = members === undefined ? topics : Array.from({ length: members }, () => '$share/all/scale/#')
    const [publishers, subscribers] = await it.world.resolve(
      Promise.all([
        Promise.all(topics.map((_, i) => connectClient(it, i, `p${i}`))),
        Promise.all(filters.map((filter, i) => connectClient(it, i + 1, `s${i}`, filter))),
      ]),
    )
    const pairs = topics.map((topic, i): Pair => ({ topic, publisher: publishers[i]!, got: [], sent: 0 }))
    for (const subscriber of subscribers) {
      subscriber.onPublish = ({ topic, payload }) => void pairs[Number(topic.split('/')[1])]!.got.push(String(payload))
    }
    return new Pairs(it, pairs, subscribers)
  }

  private constructor(it: BrokerWorld, pairs: Pair[], subscribers: ScriptedClient[]) {
    this.#it = it
    this.#pairs = pairs
    this.#subscribers = subscribers
  }

  /** The number of messages that the subscribers have received. */
  get delivered(): number {
    return this.#pairs.reduce((sum, { got }) => sum + got.length, 0)
  }

  /** @param rate the most messages per second that all pairs together publish */
  start(rate = Number.POSITIVE_INFINITY): void {
    this.#isRunning = true
    const intervalMs = (1_000 * this.#pairs.length) / rate
    for (const [i, pair] of this.#pairs.entries()) this.#publishAfter((1_000 * i) / rate, pair, intervalMs)
  }

  /** Stops publishing and waits for the messages in flight. Returns what went wrong, such as `3 lost`. */
  async stop(): Promise<string[]> {
    const { world } = this.#it
    this.#isRunning = false
    const endMs = world.elapsedMs + DRAIN_MS_MAX
    const isDrained = () => this.#pairs.every(({ got, sent }) => got.length >= sent)
    while (!isDrained() && world.elapsedMs < endMs) await world.run(100)
    const faults = { lost: 0, duplicated: 0, reordered: 0, disconnected: 0, refused: this.#refused }
    const keepsOrder = this.#subscribers.length === this.#pairs.length
    faults.disconnected = this.#subscribers.filter(({ closed }) => closed).length
    for (const { publisher, got, sent } of this.#pairs) {
      const distinct = [...new Set(got)].map(Number)
      faults.lost += sent - distinct.length
      faults.duplicated += got.length - distinct.length
      if (keepsOrder) faults.reordered += distinct.filter((sequence, i) => i > 0 && sequence < distinct[i - 1]!).length
      faults.disconnected += Number(publisher.closed)
    }
    return Object.entries(faults).flatMap(([name, count]) => (count === 0 ? [] : [`${count} ${name}`]))
  }

  #publishAfter(ms: number, pair: Pair, intervalMs: number): void {
    const { world } = this.#it
    world.clock.after(ms, async () => {
      if (!this.#isRunning || pair.publisher.closed) return
      const { code, tookMs } = await pair.publisher.publish(pair.topic, String(pair.sent++), { messageId: 1 })
      if (code >= 0x80) this.#refused++
      this.#publishAfter(intervalMs - tookMs, pair, intervalMs)
    })
  }
}

async function connectClient(it: BrokerWorld, at: number, id: string, filter?: string): Promise<ScriptedClient> {
  const client = new ScriptedClient(it, it.up[at % it.up.length]!)
  const answers = [await client.connect(id, filter === undefined ? {} : PERSISTENT_SESSION)]
  if (filter !== undefined) answers.push(await client.subscribe(filter))
  if (answers.some(({ code }) => code >= 0x80)) throw new Error(`Client ${id} was refused: ${JSON.stringify(answers)}`)
  return client
}
