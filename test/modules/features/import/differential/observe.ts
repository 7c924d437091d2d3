import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { createWebSocketStream, WebSocket } from 'ws'
import { RawClient } from '../../../../clients/conformance/client.ts'
import * as wire from '../../../../clients/conformance/wire.ts'
import { type Mosquitto, startMosquitto } from '../../../../support/mosquitto.ts'
import { rawConnect } from '../../../../support/raw-connect.ts'
import { until } from '../../../../support/wait.ts'
import { type Login, type Scenario, SYNC, TOPICS } from './generate.ts'

/** An accepted login, or a delivery. */
export interface Fact {
  text: string
  /** Set for a message that crossed the bridge. `topic` is the one that it was published to. */
  bridged?: { side: 'in' | 'out'; topic: string; isEcho: boolean }
}

export interface Broker {
  stop(): Promise<void>
}

/** How long a message may take before it counts as lost. */
const LOST_MS = 30_000
const REMOTE = 'remote'

/** Runs a scenario's clients against one broker, and records what they can do. */
export class Observer {
  readonly facts = new Map<string, Fact>()
  readonly #scenario: Scenario
  readonly #directory: string
  /** The facts of an earlier run. Each phase waits for its own, because FlockMQ may deliver after it acknowledges. */
  readonly #awaited: readonly Fact[]
  /** The connected clients, by the name under which their deliveries are recorded. */
  readonly #clients = new Map<string, RawClient>()
  /** The payloads of the sync messages that have arrived. */
  readonly #marks = new Set<string>()
  #mark = 0
  #remote: Mosquitto | null = null
  #phase = 'login'

  constructor(scenario: Scenario, directory: string, awaited: readonly Fact[] = []) {
    this.#scenario = scenario
    this.#directory = directory
    this.#awaited = awaited
  }

  async run(start: () => Promise<Broker>): Promise<void> {
    let broker: Broker | undefined
    try {
      await this.#startRemote()
      broker = await start()
      const accepted = await this.#tryLogins()
      if (accepted.length > 0) await this.#exchange(accepted)
    } finally {
      for (const client of this.#clients.values()) client.drop()
      await broker?.stop()
      await this.#remote?.stop()
    }
  }

  async #tryLogins(): Promise<Login[]> {
    const accepted: Login[] = []
    for (const login of this.#scenario.logins) {
      const client = await this.#connect(login, { clientId: 'probe' })
      if (client === null) continue
      await client.disconnect()
      accepted.push(login)
      this.#record({ text: `login: ${JSON.stringify(login)}` })
    }
    return accepted
  }

  async #exchange(accepted: readonly Login[]): Promise<void> {
    const { plans, remotePort } = this.#scenario
    const loginOf = ({ choice }: { choice: number }) => accepted[choice % accepted.length]!
    const persistent = { clean: false, properties: { sessionExpiry: 600 } }
    const join = async (name: string, login: Login, fields: wire.ConnectFields = {}) => {
      const client = (await this.#connect(login, { clientId: name, ...fields }))!
      this.#clients.set(name, client)
      return client
    }
    // No pattern of an ACL applies to a user name with a wildcard, so such a user cannot use the sync topics.
    const plain = accepted.find(({ username }) => !username?.includes('+'))
    if (remotePort !== null && plain === undefined) return
    if (remotePort !== null) {
      await (await join('sync', plain!)).subscribe(`${SYNC}/in`)
      await this.#crossBridge()
    }

    this.#phase = 'live'
    for (const plan of plans) {
      const will = { topic: plan.willTopic, payload: `will of ${plan.clientId}|${plan.willTopic}`, qos: 1 }
      const client = await join(plan.clientId, loginOf(plan), plan.isOffline ? persistent : { will })
      await client.subscribe(plan.filter, plan.isOffline ? 1 : 0)
      if (!plan.isOffline) continue
      await client.disconnect()
      this.#clients.delete(plan.clientId)
    }
    for (const name of [...this.#clients.keys()].filter((each) => each !== 'sync')) {
      for (const topic of TOPICS) await this.#publish(name, topic)
    }
    await this.#settle()

    this.#phase = 'queued'
    for (const plan of plans.filter(({ isOffline }) => isOffline)) await join(plan.clientId, loginOf(plan), persistent)
    await this.#settle()

    // Each topic has one retained message from each side at most, so that the order of arrival does not matter.
    this.#phase = 'retain'
    for (const [index, topic] of TOPICS.entries()) {
      await this.#publish(index % 2 === 0 && remotePort !== null ? REMOTE : plans[0]!.clientId, topic, true)
      await this.#crossBridge()
    }
    await this.#settle()

    this.#phase = 'retained'
    await (await join('late', loginOf(plans[1]!))).subscribe('#')
    await this.#settle()

    if (remotePort !== null) {
      this.#phase = 'resent'
      this.#clients.get(REMOTE)!.drop()
      await this.#remote!.stop()
      await this.#startRemote()
      await this.#settle()
    }

    this.#phase = 'will'
    for (const { clientId } of plans.slice(2)) {
      this.#clients.get(clientId)?.drop()
      this.#clients.delete(clientId)
    }
    await this.#settle()
  }

  /** Starts the broker at the other end of the bridge, without any data, and subscribes to all of its topics. */
  async #startRemote(): Promise<void> {
    const { remotePort } = this.#scenario
    if (remotePort === null) return
    const directory = join(this.#directory, REMOTE)
    mkdirSync(directory, { recursive: true })
    this.#remote = await startMosquitto(directory, ['max_queued_messages 0'], remotePort)
    const client = await rawConnect(remotePort, { clientId: REMOTE })
    this.#clients.set(REMOTE, client)
    client.sendSubscribe([
      ['#', 0],
      [`${SYNC}/out`, 0],
    ])
  }

  /** Returns the connected client, or null if the broker refuses it. */
  async #connect({ listener, ...login }: Login, fields: wire.ConnectFields): Promise<RawClient | null> {
    const { port, isWebSocket } = this.#scenario.listeners[listener]!
    let client: RawClient
    if (isWebSocket) {
      const socket = new WebSocket(`ws://127.0.0.1:${port}${['/', '/mqtt', '/any/path'][login.version % 3]}`, 'mqtt')
      const stream = createWebSocketStream(socket)
      socket.once('close', () => stream.destroy())
      client = new RawClient(stream, login.version)
      await once(socket, 'open')
    } else client = await RawClient.open(port, login.version)
    client.send(wire.connect({ ...login, ...fields }))
    // A broker may refuse a client by closing its connection.
    const connack = await client.next().catch(() => null)
    if (connack?.reasonCode === 0) return client
    client.drop()
    return null
  }

  async #publish(name: string, topic: string, retain = false, payload = `${name}|${topic}`): Promise<void> {
    const client = this.#clients.get(name)!
    client.sendPublish({ topic, payload: retain ? `retained by ${payload}` : payload, qos: 1, packetId: 1, retain })
    for (let packet = await client.next(); packet.type !== 'puback'; packet = await client.next()) {
      await this.#receive(name, packet)
    }
  }

  /** Returns when a message has crossed the bridge in each direction. It is repeated while the bridge is down. */
  async #crossBridge(): Promise<void> {
    if (this.#remote === null) return
    for (const [name, side] of [
      ['sync', 'out'],
      [REMOTE, 'in'],
    ] as const) {
      const mark = String(this.#mark++)
      let attempts = 0
      await until(`a message crosses the bridge in the direction ${side}`, async () => {
        if (attempts++ % 10 === 0) await this.#publish(name, `${SYNC}/${side}`, false, mark)
        await this.#collect()
        return this.#marks.has(mark)
      })
    }
  }

  /** Collects the deliveries of the current phase, and waits for those that the earlier run had. */
  async #settle(): Promise<void> {
    const isComplete = () =>
      this.#awaited.every(({ text }) => !text.startsWith(`${this.#phase}:`) || this.facts.has(text))
    const endMs = Date.now() + LOST_MS
    await this.#collect()
    while (!isComplete() && Date.now() < endMs) {
      await sleep(20)
      await this.#collect()
    }
    await this.#crossBridge()
    await this.#collect()
  }

  /** Reads from every client until the broker has nothing more for it. */
  async #collect(): Promise<void> {
    for (const [name, client] of this.#clients) {
      for (let packets = await client.drain(); packets.length > 0; packets = await client.drain()) {
        for (const packet of packets) await this.#receive(name, packet)
      }
    }
  }

  async #receive(name: string, packet: wire.Received): Promise<void> {
    if (packet.type !== 'publish') return
    await this.#clients.get(name)!.acknowledge(packet)
    if (packet.topic!.startsWith(SYNC)) return void this.#marks.add(packet.payload!)
    const [sender, topic] = packet.payload!.split('|') as [string, string]
    const fromRemote = sender.endsWith(REMOTE)
    const fact: Fact = { text: `${this.#phase}: ${name} got ${packet.topic} (${packet.payload})` }
    const isEcho = fromRemote && this.#phase === 'resent'
    if (fromRemote !== (name === REMOTE) || isEcho) fact.bridged = { side: fromRemote ? 'in' : 'out', topic, isEcho }
    this.#record(fact)
  }

  #record(fact: Fact): void {
    this.facts.set(fact.text, fact)
  }
}
