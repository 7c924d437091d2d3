/** The model itself behind MQTT packets, on a simulated clock. The checker must find no difference in it. */
import mqtt, { type IConnectPacket, type Packet } from 'mqtt-packet'
import { World } from '../../simulator/world.ts'
import { Broker, type Queued } from '../model/broker.ts'
import type { Settings } from '../model/session.ts'
import type { Socket, SocketEvents, Target, Tenant } from './target.ts'
import { simulatedConditions, type Venue } from './venue.ts'

const TRANSIT_MS_MAX = 5
const ADVANCE_MS = 50
const QUOTA_EXCEEDED = 0x97

function idealTarget(seed: number, Model: typeof Broker): Target {
  const world = new World({ seed })
  let server: Server | null = null
  const sleep = (ms: number) => new Promise<void>((resolve) => void world.clock.after(ms, resolve))
  const advance = () => {
    server?.act(() => {})
    world.clock.after(ADVANCE_MS, advance)
  }
  advance()
  return {
    nowMs: () => world.elapsedMs,
    sleep,
    run: (work) => world.resolve(work(), Infinity),
    createTenant: async ({ settings, moves }) =>
      (server = new Server(world, new Model({ ...settings, moves } as Settings))),
    // The model is one node, so it takes maintenance without closing a connection.
    drain: async () => {},
    restart: async () => {},
    rebalance: async () => {},
    crossings: async () => ({}),
    close: async () => {},
  }
}

interface Line {
  client: string
  version: 4 | 5
  isOpen: boolean
  send(packet: Packet): void
  close(): void
}

/** The packet ids of a session. */
interface Ids {
  sent: Map<Queued, number>
  /** The QoS 2 deliveries that await their PUBCOMP, and the QoS 2 publishes that await their PUBREL. */
  released: Set<number>
  received: Set<number>
}

class Server implements Tenant {
  readonly login = {}
  readonly prefix = ''
  readonly #world: World
  readonly #broker: Broker
  readonly #lines = new Map<string, Line>()
  readonly #ids = new Map<string, Ids>()
  #lastId = 0
  /** Publishes wait until this time for a rate quota. */
  #pausedUntilMs = 0

  constructor(world: World, broker: Broker) {
    this.#world = world
    this.#broker = broker
  }

  /** Does one thing, and sends what follows from it. */
  act(change: () => void): void {
    this.#broker.advance(this.#world.elapsedMs)
    change()
    for (const line of this.#lines.values()) {
      for (const queued of this.#broker.sendable(line.client)) this.#deliver(line, queued)
      if (this.#broker.hasOverflowed(line.client)) line.close()
    }
  }

  async dial(_place: number, events: SocketEvents): Promise<Socket> {
    const [input, output] = [new Pipe(this.#world), new Pipe(this.#world)]
    const line: Line = {
      client: '',
      version: 5,
      isOpen: true,
      send: (packet) => {
        const bytes = mqtt.generate(packet, { protocolVersion: line.version })
        output.push(() => events.data(bytes))
      },
      close: () => this.#end(line, false, () => output.push(events.closed)),
    }
    const packets: Packet[] = []
    const parser = mqtt.parser().on('packet', (packet) => packets.push(packet))
    const handle = (packet: Packet) => () => {
      const waitMs = packet.cmd === 'publish' && line.isOpen ? this.#pausedUntilMs - this.#world.elapsedMs : 0
      if (waitMs <= 1e-6) return void this.act(() => line.isOpen && this.#handle(line, packet))
      return waitMs
    }
    return {
      process: 'model',
      write: (bytes) => {
        parser.parse(bytes)
        for (const packet of packets.splice(0)) input.push(handle(packet))
      },
      flushed: () => new Promise((resolve) => input.push(resolve)),
      pause: () => output.pause(),
      resume: () => output.resume(),
      end: () => input.push(() => this.act(line.close)),
      reset: () => this.#world.clock.after(this.#world.random.float() * TRANSIT_MS_MAX, () => this.act(line.close)),
    }
  }

  async publishBatch(...[, messages]: Parameters<Tenant['publishBatch']>): ReturnType<Tenant['publishBatch']> {
    return messages.map(({ expirySeconds = Infinity, ...fields }) => {
      const message = { ...fields, expirySeconds, publisher: '' }
      let isAccepted = false
      if (this.#pausedUntilMs < this.#world.elapsedMs + 1_000) this.act(() => (isAccepted = this.#publish(message)))
      return isAccepted ? 'accepted' : 'refused'
    })
  }

  #publish(message: Parameters<Broker['publish']>[0]): boolean {
    const pauseMs = this.#broker.pauseMsAfter(message)
    this.#pausedUntilMs = Math.max(this.#pausedUntilMs, this.#world.elapsedMs) + pauseMs
    return this.#broker.publish(message)
  }

  #end(line: Line, isOrderly: boolean, closed = () => {}): void {
    if (!line.isOpen) return
    line.isOpen = false
    closed()
    if (this.#lines.get(line.client) !== line) return
    this.#lines.delete(line.client)
    this.#broker.disconnect(line.client, isOrderly)
  }

  #handle(line: Line, packet: Packet): void {
    const { client, version } = line
    const { messageId = 0 } = packet
    const ids = this.#ids.get(client)!
    switch (packet.cmd) {
      case 'connect':
        return this.#connect(line, packet)
      case 'disconnect':
        return this.#end(line, true)
      case 'pingreq':
        return line.send({ cmd: 'pingresp' })
      case 'subscribe': {
        const id = packet.properties?.subscriptionIdentifier ?? 0
        for (const { topic: filter, qos, nl = false, rap = false, rh = 0 } of packet.subscriptions)
          this.#broker.subscribe(client, {
            filter,
            qos,
            noLocal: nl,
            retainAsPublished: rap,
            retainHandling: rh as 0,
            id,
          })
        return line.send({ cmd: 'suback', messageId, granted: packet.subscriptions.map(({ qos }) => qos) })
      }
      case 'unsubscribe':
        for (const filter of packet.unsubscriptions) this.#broker.unsubscribe(client, filter)
        return line.send({ cmd: 'unsuback', messageId, granted: packet.unsubscriptions.map(() => 0) })
      case 'publish': {
        const { topic, qos, retain, properties } = packet
        const message = { topic, payload: String(packet.payload), qos, retain, publisher: client }
        const isAccepted =
          ids.received.has(messageId) ||
          this.#publish({ ...message, expirySeconds: properties?.messageExpiryInterval ?? Infinity })
        if (isAccepted && qos === 2) ids.received.add(messageId)
        if (!isAccepted && version === 4) return line.close()
        if (qos > 0)
          line.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId, reasonCode: isAccepted ? 0 : QUOTA_EXCEEDED })
        return
      }
      case 'pubrel':
        ids.received.delete(messageId)
        return line.send({ cmd: 'pubcomp', messageId })
      case 'pubrec':
        ids.released.add(messageId)
        return line.send({ cmd: 'pubrel', messageId })
      default:
        ids.released.delete(messageId)
        for (const [queued, id] of ids.sent) if (id === messageId) this.#broker.acknowledge(client, queued)
    }
  }

  #connect(line: Line, { clientId, protocolVersion, clean = true, properties, will }: IConnectPacket): void {
    this.#lines.get(clientId)?.close()
    Object.assign(line, { client: clientId, version: protocolVersion })
    const sessionPresent = this.#broker.connect(clientId, {
      cleanStart: clean,
      sessionSeconds: protocolVersion === 5 ? (properties?.sessionExpiryInterval ?? 0) : clean ? 0 : Infinity,
      receiveMaximum: properties?.receiveMaximum ?? Infinity,
      will: will
        ? {
            topic: will.topic,
            payload: String(will.payload),
            qos: will.qos ?? 0,
            retain: will.retain ?? false,
            expirySeconds: will.properties?.messageExpiryInterval ?? Infinity,
            delaySeconds: will.properties?.willDelayInterval ?? 0,
            publisher: clientId,
          }
        : null,
    })
    if (!sessionPresent) this.#ids.set(clientId, { sent: new Map(), released: new Set(), received: new Set() })
    this.#lines.set(clientId, line)
    line.send({ cmd: 'connack', sessionPresent, returnCode: 0, reasonCode: 0 })
  }

  #deliver(line: Line, queued: Queued): void {
    const { sent, released } = this.#ids.get(line.client)!
    const { message, qos, retain, ids, expiresMs, wasSent: dup } = queued
    const messageId = sent.get(queued) ?? ++this.#lastId
    sent.set(queued, messageId)
    queued.wasSent = true
    if (released.has(messageId)) return line.send({ cmd: 'pubrel', messageId })
    const seconds = Math.max(0, Math.ceil((expiresMs - this.#world.elapsedMs) / 1_000 - 1e-9))
    const properties = {
      ...(ids.length > 0 && { subscriptionIdentifier: ids }),
      ...(seconds < Infinity && { messageExpiryInterval: seconds }),
    }
    line.send({
      cmd: 'publish',
      topic: message.topic,
      payload: message.payload,
      qos,
      retain,
      dup,
      messageId,
      properties,
    })
  }
}

/** One direction of a connection. Its actions run in order, each after a delay. One that returns a time is repeated then. */
class Pipe {
  readonly #world: World
  readonly #actions: { atMs: number; act: () => unknown }[] = []
  #isPaused = false
  #isScheduled = false

  constructor(world: World) {
    this.#world = world
  }

  push(act: () => unknown): void {
    this.#actions.push({ atMs: this.#world.elapsedMs + this.#world.random.float() * TRANSIT_MS_MAX, act })
    this.#schedule()
  }

  pause(): void {
    this.#isPaused = true
  }

  resume(): void {
    this.#isPaused = false
    this.#schedule()
  }

  #schedule(): void {
    const [first] = this.#actions
    if (first === undefined || this.#isScheduled) return
    this.#isScheduled = true
    this.#world.clock.after(first.atMs - this.#world.elapsedMs, () => {
      const waitMs = this.#isPaused ? 0 : first.act()
      if (typeof waitMs === 'number') first.atMs = this.#world.elapsedMs + waitMs
      else this.#actions.shift()
      this.#isScheduled = false
      if (!this.#isPaused) this.#schedule()
    })
  }
}

/** @param Model a subclass plants a bug */
export const idealVenue = (Model = Broker): Venue => ({
  open: async (_, seed) => idealTarget(seed, Model),
  conditions: simulatedConditions,
})
