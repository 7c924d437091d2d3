import { PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import type { BrokerWorld } from './world.ts'

const DRAIN_MS_MAX = 30_000

interface Pair {
  topic: string
  publisher: ScriptedClient
  subscriber: ScriptedClient
  sent: number
}

/** Publishers with one QoS 1 message in flight, each with a persistent subscriber. Both are spread over all nodes. */
export class Pairs {
  readonly #it: BrokerWorld
  readonly #pairs: Pair[]
  #refused = 0
  #isRunning = false

  static async connect(it: BrokerWorld, count: number): Promise<Pairs> {
    const pairs = Array.from({ length: count }, (_, i) => connectPair(it, i))
    return new Pairs(it, await it.world.resolve(Promise.all(pairs)))
  }

  private constructor(it: BrokerWorld, pairs: Pair[]) {
    this.#it = it
    this.#pairs = pairs
  }

  /** The number of messages that the subscribers have received. */
  get delivered(): number {
    return this.#pairs.reduce((sum, { subscriber }) => sum + subscriber.got.length, 0)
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
    const isDrained = () => this.#pairs.every(({ subscriber, sent }) => subscriber.got.length >= sent)
    while (!isDrained() && world.elapsedMs < endMs) await world.run(100)
    const faults = { lost: 0, duplicated: 0, reordered: 0, disconnected: 0, refused: this.#refused }
    for (const { publisher, subscriber, sent } of this.#pairs) {
      const distinct = [...new Set(subscriber.got)].map(Number)
      faults.lost += sent - distinct.length
      faults.duplicated += subscriber.got.length - distinct.length
      faults.reordered += distinct.filter((sequence, i) => i > 0 && sequence < distinct[i - 1]!).length
      faults.disconnected += Number(publisher.closed) + Number(subscriber.closed)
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

async function connectPair(it: BrokerWorld, i: number): Promise<Pair> {
  const { up } = it
  const topic = `scale/${i}`
  const publisher = new ScriptedClient(it, up[i % up.length]!)
  const subscriber = new ScriptedClient(it, up[(i + 1) % up.length]!)
  const answers = [
    await publisher.connect(`p${i}`),
    await subscriber.connect(`s${i}`, PERSISTENT_SESSION),
    await subscriber.subscribe(topic),
  ]
  if (answers.some(({ code }) => code >= 0x80)) throw new Error(`Pair ${i} was refused: ${JSON.stringify(answers)}`)
  return { topic, publisher, subscriber, sent: 0 }
}
