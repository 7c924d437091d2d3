import type { Machine } from './node.ts'
import { type Answer, connected, PERSISTENT_SESSION, type ScriptedClient } from './scripted-client.ts'
import { THIRDS } from './spread-cluster.ts'
import type { BrokerWorld } from './world.ts'

const EVERY_MS = 50

export interface Report {
  /** Reason codes other than success. */
  refusals: number[]
  /** The longest wait of any publish for its acknowledgement. */
  waitMsMax: number
  /** By session: the messages that were accepted for it, and those that it received. */
  accepted: string[][]
  got: string[][]
}

interface Stream {
  topic: string
  publisher: ScriptedClient
  subscriber: ScriptedClient
  answers: Promise<Answer>[]
}

/**
 * Publishes steady retained QoS 1 traffic to one session in each range of a spread cluster, which exercises all nine
 * ranges.
 */
export class Traffic {
  readonly #it: BrokerWorld
  readonly #streams: Stream[]
  #stopTimer: () => void = () => {}

  private constructor(it: BrokerWorld, streams: Stream[]) {
    this.#it = it
    this.#streams = streams
    this.#publish()
  }

  static async start(it: BrokerWorld, from: Machine, to: Machine): Promise<Traffic> {
    const streams: Stream[] = []
    for (const topic of THIRDS) {
      const subscriber = await connected(it, to, { id: `${topic}-reads`, filters: [topic], ...PERSISTENT_SESSION })
      streams.push({ topic, subscriber, publisher: await connected(it, from, { id: `${topic}-writes` }), answers: [] })
    }
    return new Traffic(it, streams)
  }

  /** Stops publishing and waits for the messages in flight. */
  async end(): Promise<Report> {
    const { world } = this.#it
    this.#stopTimer()
    const answers = await world.resolve(Promise.all(this.#streams.map((stream) => Promise.all(stream.answers))))
    await world.run(1_000)
    return {
      refusals: answers.flat().flatMap(({ code }) => (code === 0 ? [] : [code])),
      waitMsMax: Math.max(...answers.flat().map(({ tookMs }) => tookMs)),
      accepted: answers.map((own) => own.flatMap(({ code }, number) => (code === 0 ? [String(number)] : []))),
      got: this.#streams.map(({ subscriber }) => subscriber.got),
    }
  }

  #publish(): void {
    for (const { topic, publisher, answers } of this.#streams) {
      answers.push(publisher.publish(topic, String(answers.length), { retain: true }))
    }
    this.#stopTimer = this.#it.world.clock.after(EVERY_MS, () => this.#publish())
  }
}
