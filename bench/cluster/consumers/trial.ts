import { setTimeout as delay } from 'node:timers/promises'
import mqtt from 'mqtt'
import { Devices } from './devices.ts'
import { Ledger, nowMs } from './ledger.ts'
import { PROBE, type Program, ProgramConsumer } from './program-consumer.ts'
import { type Script, ScriptedConsumer } from './scripted-consumer.ts'
import type { Address, Site, Subscription } from './sites.ts'

export interface Queue {
  isShared?: boolean
  /** Default 1. */
  qos?: 1 | 2
}

/** Missing messages count as lost when none has arrived for this long. It exceeds the 10 s of a node lease. */
const SILENCE_MS = 15_000

/** One run of a case: a queue with topics of its own, and the clients that fill and consume it. */
export class Trial {
  readonly site: Site
  readonly ledger = new Ledger()
  readonly subscription: Subscription
  /** True if the run has waited for all messages, so that those still missing are lost. */
  isSettled = false
  readonly #name: string
  readonly #clients: { stop(): Promise<void> }[] = []
  #address: Address | undefined

  constructor(site: Site, name: string, { isShared = false, qos = 1 }: Queue) {
    this.site = site
    this.#name = name
    this.subscription = { clientId: `${name}-consumer0`, filter: `${isShared ? `$share/${name}/` : ''}${name}/#`, qos }
  }

  /** Creates the first consumer's session, and queues `count` messages while it is offline. */
  async enqueue(count: number): Promise<void> {
    const { clientId, filter, qos } = this.subscription
    const client = await this.#connect({ clientId, clean: false })
    await client.subscribeAsync(filter, { qos })
    await client.endAsync()
    if (count > 0) await (await this.devices(12)).fill(count)
  }

  async devices(count: number): Promise<Devices> {
    const { site, ledger, subscription } = this
    const devices = new Devices(count, { site, ledger, name: this.#name, qos: subscription.qos })
    this.#clients.push(devices)
    await devices.connect()
    return devices
  }

  async program(program: Program): Promise<ProgramConsumer> {
    // mosquitto_sub exits if it gets more QoS 2 messages than it has allowed.
    const window = this.site.exceedsReceiveMaximum && this.subscription.qos === 2 ? { window: 65_535 } : {}
    const consumer = new ProgramConsumer({ ...program, ...window }, await this.place(), this.subscription, this.ledger)
    this.#clients.push(consumer)
    return consumer
  }

  /** Starts a real client, and resolves when it receives messages. */
  async connectedProgram(program: Program): Promise<ProgramConsumer> {
    await this.enqueue(0)
    const client = await this.#connect({})
    await client.publishAsync(`${this.#name}/probe`, PROBE, { qos: 1 })
    await client.endAsync()
    const consumer = await this.program(program)
    await consumer.untilProbed()
    return consumer
  }

  /** Connects a scripted consumer. Further members of a group, which have an index above 0, use all nodes. */
  async scripted(script: Script, index = 0): Promise<ScriptedConsumer> {
    const listeners = this.site.listeners()
    const address = index === 0 ? await this.place() : listeners[index % listeners.length]!
    const consumer = new ScriptedConsumer(address, `${this.#name}-consumer${index}`, script, this.ledger)
    this.#clients.push(consumer)
    await consumer.connect()
    if (!consumer.sessionPresent) await consumer.subscribe([this.subscription.filter], this.subscription.qos)
    return consumer
  }

  /** Returns the first consumer's address. */
  async place(): Promise<Address> {
    this.#address ??= await this.site.place(this.subscription)
    return this.#address
  }

  /** Waits until every acknowledged message has arrived or delivery has stopped, but at most for `msMax`. */
  async settle(msMax = Infinity): Promise<void> {
    const { ledger } = this
    const endMs = nowMs() + msMax
    for (let progressMs = nowMs(); ledger.missing > 0 && nowMs() - progressMs < SILENCE_MS;) {
      if (nowMs() > endMs) return
      const { received } = ledger
      await delay(50)
      if (ledger.received > received) progressMs = nowMs()
    }
    this.isSettled = true
  }

  async stop(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.stop()))
  }

  async #connect(options: mqtt.IClientOptions): Promise<mqtt.MqttClient> {
    const { host, port } = this.site.listeners()[0]!
    return await mqtt.connectAsync(`mqtt://${host}:${port}`, { reconnectPeriod: 0, ...options }, false)
  }
}
