import type { IConnectPacket, QoS } from 'mqtt-packet'
import type { Machine } from './node.ts'
import { oneOf } from './plan.ts'
import { PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import type { BrokerWorld } from './world.ts'

/** In a healthy cluster a message arrives within this time, also across a leader transfer or a split. */
const ARRIVE_MS = 3_000
const POLL_MS = 20
const COUNTER_SUBSCRIBERS = 4
const ANY_QOS = [0, 1, 2] as const

/** A subscriber did not receive what the guarantees promise, or a request was refused. */
export class Mismatch extends Error {}

/**
 * Short scripts that check the guarantees "A SUBACK means routed", "Order" and "The last retained message wins". The seed
 * chooses the nodes, the QoS levels and the kind of session. Each script rejects with {@link Mismatch}, and makes progress
 * only while the world runs.
 */
export class Scenario {
  /** The random choices, for the failure message. */
  readonly #choices: string[] = []
  readonly #it: BrokerWorld
  readonly #name: string
  readonly #callers: ScriptedClient[] = []

  /** @param name unique in the run: the topic, and the prefix of the client ids */
  constructor(it: BrokerWorld, name: string) {
    this.#it = it
    this.#name = name
  }

  /** A session receives QoS 0 deliveries from its CONNACK on, wherever it was before. */
  async reconnect(): Promise<void> {
    const filter = this.#filter()
    const [granted, qos] = this.#choose('granted and published QoS', [
      [0, 0],
      [0, 1],
      [0, 2],
      [1, 0],
    ] as const)
    const publisher = await this.connect('pub')
    let subscriber = await this.connect('sub', PERSISTENT_SESSION)
    await this.subscribe(subscriber, filter, granted)
    for (let round = 0; round < 3; round++) {
      if (this.#choose('goes offline', [true, false])) {
        await this.disconnect(subscriber)
        await this.publish(publisher, 'old', qos)
      }
      subscriber = await this.connect('sub', PERSISTENT_SESSION)
      if (this.#choose('subscribes again', [true, false])) await this.subscribe(subscriber, filter, granted)
      const sent = numbers(4)
      for (const payload of sent) await this.publish(publisher, payload, qos)
      await this.expectInOrder(() => subscriber.got.filter((payload) => payload !== 'old'), sent)
    }
  }

  /** No message overtakes one that was acknowledged before it was sent, also from another publisher. */
  async order(): Promise<void> {
    const isPersistent = this.#choose('persistent', [true, false])
    // Without a queue, an unordered group promises no order.
    const filter = this.#filter(isPersistent ? ['', '$share/g/', '$oshare/g/'] : ['', '$oshare/g/'])
    const subscriber = await this.connect('sub', isPersistent ? PERSISTENT_SESSION : {})
    await this.subscribe(subscriber, filter, this.#choose('granted', [0, 1, 2, 2]))
    if (filter === this.#name && this.#choose('overlapping', [true, false])) {
      await this.subscribe(subscriber, `${filter}/#`, this.#choose('granted', ANY_QOS))
    }
    const publishers = [await this.connect('pub1'), await this.connect('pub2')]
    const { random } = this.#it.world
    for (let round = 0; round < 8; round++) {
      const sent = numbers(3)
      for (const payload of sent) {
        await this.publish(oneOf(random, publishers), payload, oneOf(random, payload === '2' ? [0, 0, 1] : [1, 2]))
      }
      await this.expectInOrder(() => subscriber.got, sent)
      subscriber.got.length = 0
    }
  }

  /** The first message of a connection follows the will of the client's previous connection. */
  async will(): Promise<void> {
    const subscriber = await this.connect('sub', this.#choose('subscriber', [PERSISTENT_SESSION, {}]))
    await this.subscribe(subscriber, this.#name, this.#choose('granted', [0, 1, 2, 2]))
    const session = this.#choose('device', [PERSISTENT_SESSION, {}])
    const retain = this.#choose('retain', [true, false])
    for (let round = 0; round < 3; round++) {
      const will = { topic: this.#name, payload: Buffer.from('off'), qos: this.#choose('will', ANY_QOS), retain }
      const first = await this.connect('device', { ...session, will })
      if (this.#choose('cut before the takeover', [true, false])) first.line.cut()
      const second = await this.connect('device', { ...session, ...this.#choose('next will', [{ will }, {}]) })
      await this.publish(second, 'on', this.#choose('online', ANY_QOS), retain)
      await this.expectInOrder(() => subscriber.got, ['off', 'on'])
      await this.disconnect(second)
      subscriber.got.length = 0
    }
  }

  /** Connected clean members receive every message of their group exactly once while its persistent member is offline. */
  async offlineMember(): Promise<void> {
    const filter = this.#filter(['$share/g/', '$oshare/g/'])
    const qos = this.#choose('QoS', ANY_QOS)
    const publishers = [await this.connect('pub1'), await this.connect('pub2'), await this.connect('pub3')]
    const members = [await this.connect('clean1'), await this.connect('clean2')]
    const joinsLate = qos > 0 && this.#choose('clean members join after the messages', [true, false])
    const join = () => Promise.all(members.map((member) => this.subscribe(member, filter, 2)))
    if (!joinsLate) await join()
    const persistent = await this.connect('kept', PERSISTENT_SESSION)
    await this.subscribe(persistent, filter, 2)
    await this.disconnect(persistent)
    const sent = numbers(12)
    for (const [i, payload] of sent.entries()) await this.publish(publishers[i % 3]!, payload, qos)
    if (joinsLate) await join()
    await this.expectInOrder(() => members.flatMap(({ got }) => got).sort((a, b) => Number(a) - Number(b)), sent)
  }

  /**
   * Subscribers of a retained counter see it only rise, up to the last value. They join while it rises, so that the
   * retained value competes with older ones that are still in flight.
   */
  async counter(): Promise<void> {
    const publisher = await this.connect('pub', this.#choose('publisher', [PERSISTENT_SESSION, {}]))
    const qos = this.#choose('published QoS', ANY_QOS)
    const subscribers: ScriptedClient[] = []
    for (let i = 0; i < COUNTER_SUBSCRIBERS; i++) {
      subscribers.push(await this.connect(`sub${i}`, this.#choose('subscriber', [PERSISTENT_SESSION, {}])))
    }
    const sent = numbers(COUNTER_SUBSCRIBERS * 10)
    const requests: Promise<void>[] = []
    for (const [i, payload] of sent.entries()) {
      requests.push(this.publish(publisher, payload, qos, true))
      if (i % 10 === 0)
        requests.push(this.subscribe(subscribers[i / 10]!, this.#name, this.#choose('granted', ANY_QOS)))
      // A refusal is reported below.
      for (const request of requests.slice(-2)) request.catch(() => {})
      await this.#sleep(1)
    }
    await Promise.all(requests)
    await this.#until(() => subscribers.every(({ got }) => got.includes(sent.at(-1)!)))
    for (const [i, { got }] of subscribers.entries()) {
      const rises = got.every((value, at) => at === 0 || Number(value) > Number(got[at - 1]))
      if (!rises || got.at(-1) !== sent.at(-1)) this.#fail(`sub${i} received [${got}]`)
    }
  }

  /** Disconnects all clients. */
  end(): void {
    for (const caller of this.#callers) caller.send({ cmd: 'disconnect', reasonCode: 0 })
  }

  async connect(id: string, fields: Partial<IConnectPacket> = {}, machine?: Machine): Promise<ScriptedClient> {
    const listening = this.#it.up.filter(({ node }) => node!.isListening)
    if (listening.length === 0) this.#fail('no node is up')
    const node = machine ?? oneOf(this.#it.world.random, listening)
    if (!listening.includes(node)) this.#fail(`${node.name} is not listening`)
    this.#choices.push(`${id} on ${node.name}`)
    const caller = new ScriptedClient(this.#it, node)
    this.#callers.push(caller)
    this.#accepted('CONNECT', await caller.connect(`${this.#name}-${id}`, fields))
    return caller
  }

  async subscribe(caller: ScriptedClient, filter: string, qos: QoS): Promise<void> {
    this.#accepted('SUBSCRIBE', await caller.subscribe(filter, qos))
  }

  /** Resolves with the acknowledgement, or immediately at QoS 0. */
  async publish(caller: ScriptedClient, payload: string, qos: QoS, retain = false): Promise<void> {
    if (qos === 0) caller.send({ cmd: 'publish', topic: this.#name, payload, qos, retain, dup: false })
    else this.#accepted('PUBLISH', await caller.publish(this.#name, payload, { qos, retain }))
  }

  /** Resolves when the broker has had time to detach the session. */
  async disconnect(caller: ScriptedClient): Promise<void> {
    caller.send({ cmd: 'disconnect', reasonCode: 0 })
    await this.#sleep(300)
  }

  async expectInOrder(got: () => string[], expected: readonly string[], msMax = ARRIVE_MS): Promise<void> {
    await this.#until(() => got().length >= expected.length, msMax)
    if (got().join() !== expected.join()) this.#fail(`received [${got()}] instead of [${expected}]`)
  }

  async #until(isDone: () => boolean, msMax = ARRIVE_MS): Promise<void> {
    for (let waitedMs = 0; !isDone() && waitedMs < msMax; waitedMs += POLL_MS) await this.#sleep(POLL_MS)
  }

  #filter(prefixes: readonly string[] = ['', '', '$share/g/', '$oshare/g/']): string {
    return this.#choose('filter prefix', prefixes) + this.#name
  }

  #choose<const Choice>(what: string, choices: readonly Choice[]): Choice {
    const choice = oneOf(this.#it.world.random, choices)
    this.#choices.push(`${what}: ${JSON.stringify(choice).slice(0, 16)}`)
    return choice
  }

  #accepted(packet: string, { code }: { code: number }): void {
    if (code < 0 || code >= 0x80) this.#fail(`${packet} failed with code ${code}`)
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.#it.world.clock.after(ms, resolve))
  }

  #fail(what: string): never {
    throw new Mismatch(`${this.#name}: ${what} (${this.#choices.join('; ')})`)
  }
}

export const SCENARIOS = ['reconnect', 'order', 'will', 'offlineMember', 'counter'] as const

export function numbers(count: number): string[] {
  return Array.from({ length: count }, (_, n) => String(n))
}
