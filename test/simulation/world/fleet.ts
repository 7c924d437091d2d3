import { Buffer } from 'node:buffer'
import { type Random, seededRandom } from '../../../src/base/time/clock.ts'
import type { FakeSocket } from './fake-socket.ts'
import type { Machine, Node } from './node.ts'
import { packetOf, type RawPacket, splitPackets, stringOf } from './packets.ts'
import type { BrokerWorld } from './world.ts'

export interface FleetOptions {
  tenant: string
  devices: number
  clean: boolean
  /** How long a device waits for a CONNACK, SUBACK or PUBACK before it closes the connection. */
  timeoutMs: number
  /** After any failure, a device waits for a random time in this interval, and tries the next node. */
  retryMs: readonly [min: number, max: number]
  /** The time between two messages of a device that is online. */
  intervalMs: number
  /** The machines that the devices try in turn. Default: all. */
  machines?: readonly Machine[]
}

const FLEET_DEFAULTS = {
  tenant: 'acme',
  clean: false,
  timeoutMs: 15_000,
  retryMs: [1_000, 5_000],
  intervalMs: 60_000,
} as const

const HEAD = {
  connect: 0x10,
  connack: 0x20,
  publish: 0x32,
  retained: 0x33,
  puback: 0x40,
  subscribe: 0x82,
  suback: 0x90,
}
/** The CONNECT flags for a user name, and for a retained will at QoS 1. */
const FLAG = { user: 0x80, will: 0x2c, clean: 0x02 }
const KEEP_ALIVE_SECONDS = 120
const TELEMETRY = Buffer.alloc(100)
/** The time that a device takes to find that a node is not listening. */
const REFUSED_MS = 2

/**
 * Many MQTT 3.1.1 devices that cost the simulation little. Each connects with a retained will, subscribes to its command
 * topic, publishes a retained "online", and is then online and publishes at QoS 1 periodically. One persistent back end
 * receives all of it.
 */
export class Fleet {
  readonly it: BrokerWorld
  readonly options: FleetOptions
  /** Separate from the world's, so that the same devices arrive at the same times whatever the nodes do. */
  readonly random: Random
  online = 0
  readonly counts = {
    attempts: 0,
    /** Attempts that a node refused or closed before the device was online. */
    refused: 0,
    /** Attempts in which the device timed out before it was online. */
    timeouts: 0,
    /** Devices, or the back end, that were online and were disconnected by a node that was not stopping. */
    dropped: 0,
    /** Devices that were online and timed out waiting for a PUBACK. */
    unacknowledged: 0,
    acknowledged: 0,
  }
  /** The longest time that a device waited for a PUBACK after it was online. */
  ackMsMax = 0
  /** The last status that the back end received from each device. */
  readonly statuses = new Map<string, string>()
  /** Called each time that a device comes online. */
  onOnline: () => void = () => {}
  readonly backEnds: BackEnd[] = []
  readonly #devices: Device[]

  constructor(it: BrokerWorld, options: Partial<FleetOptions> & Pick<FleetOptions, 'devices'>) {
    this.it = it
    this.options = { ...FLEET_DEFAULTS, ...options }
    this.random = seededRandom(it.world.random.below(2 ** 31))
    this.#devices = Array.from({ length: options.devices }, (_, index) => new Device(this, index))
  }

  get allOnline(): boolean {
    return this.online === this.#devices.length
  }

  /** Connects a back end, and runs the simulation until it has subscribed. `prefix` can name a shared group. */
  async startBackEnd(id = 'back-end', prefix = ''): Promise<void> {
    const backEnd = new BackEnd(this, id, prefix)
    this.backEnds.push(backEnd)
    backEnd.connectAfter(0)
    await this.it.world.runUntil(() => backEnd.online)
  }

  /** Switches the devices on, evenly spaced over `ms`. */
  arrive(ms: number): void {
    for (const [index, device] of this.#devices.entries()) device.connectAfter((index * ms) / this.#devices.length)
  }

  /** Switches on `window` devices, and another one whenever one comes online. The cluster thus sets the pace. */
  arriveInTurn(window: number): void {
    const waiting = this.#devices.values()
    this.onOnline = () => waiting.next().value?.connectAfter(0)
    for (let i = 0; i < window; i++) this.onOnline()
  }

  /** Switches all devices off. Their connections close without DISCONNECT. */
  vanish(): void {
    for (const device of this.#devices) device.close()
  }

  /** The number of devices whose last status at the back end is `status`. */
  reported(status: 'online' | 'offline'): number {
    return [...this.statuses.values()].filter((each) => each === status).length
  }
}

/** A client that has one request in flight at a time, and reconnects to the next node after any failure. */
abstract class RetryingClient {
  online = false
  protected readonly fleet: Fleet
  protected readonly id: string
  #nextMachine: number
  #line: FakeSocket | null = null
  #awaited: { head: number; next: () => void } | null = null
  #cancelTimer = () => {}

  constructor(fleet: Fleet, id: string, firstMachine: number) {
    this.fleet = fleet
    this.id = id
    this.#nextMachine = firstMachine
  }

  /** Sends the requests of a new connection. */
  protected abstract begin(): void

  protected received(_publish: RawPacket): void {}

  protected setOnline(online: boolean): void {
    this.online = online
  }

  connectAfter(ms: number): void {
    this.after(ms, () => this.#connect())
  }

  close(): void {
    this.#cancelTimer()
    this.#line?.end()
    this.#line = null
    this.#awaited = null
    if (this.online) this.setOnline(false)
  }

  /** Replaces the client's only timer. */
  protected after(ms: number, callback: () => void): void {
    this.#cancelTimer()
    this.#cancelTimer = this.fleet.it.world.clock.after(ms, callback)
  }

  protected send(packet: Buffer): void {
    this.#line!.send(packet)
  }

  protected request(packet: Buffer, head: number, next: () => void): void {
    this.#awaited = { head, next }
    this.after(this.fleet.options.timeoutMs, () => this.#retry(this.online ? 'unacknowledged' : 'timeouts'))
    this.send(packet)
  }

  protected login(flags: number, keepAliveSeconds: number, will: readonly string[], next: () => void): void {
    const strings = [this.id, ...will, `${this.fleet.options.tenant}/user`].map(stringOf)
    const fields = [stringOf('MQTT'), [4, FLAG.user | flags, 0, keepAliveSeconds], ...strings]
    this.request(packetOf(HEAD.connect, fields), HEAD.connack, next)
  }

  protected subscribe(filter: string, next: () => void): void {
    this.request(packetOf(HEAD.subscribe, [[0, 1], stringOf(filter), [1]]), HEAD.suback, next)
  }

  #connect(): void {
    const { it, counts } = this.fleet
    const { machines = it.machines } = this.fleet.options
    const machine = machines[this.#nextMachine++ % machines.length]!
    const { node } = machine
    counts.attempts++
    if (!node?.isListening || !node.mqtt.isListening || node.stopping)
      return this.after(REFUSED_MS, () => this.#retry('refused'))
    let unread: Buffer = Buffer.alloc(0)
    this.#line = it.dial(machine, {
      leaving: (bytes) => () => {
        const { packets, rest } = splitPackets(unread.length === 0 ? bytes : Buffer.concat([unread, bytes]))
        unread = rest
        for (const packet of packets) if (this.#line !== null) this.#take(packet)
      },
      closed: () => this.#closedBy(node),
    })
    this.begin()
  }

  #take(packet: RawPacket): void {
    const { head, body } = packet
    if (head >> 4 === HEAD.publish >> 4) return this.received(packet)
    if (head !== this.#awaited?.head)
      throw new Error(`${this.id} received the unexpected packet 0x${head.toString(16)}`)
    if ((head === HEAD.connack && body[1] !== 0) || (head === HEAD.suback && body[2] === 0x80)) {
      return this.#retry('refused')
    }
    const { next } = this.#awaited
    this.#awaited = null
    this.#cancelTimer()
    next()
  }

  #closedBy(node: Node): void {
    if (!this.online) this.#retry('refused')
    else this.#retry(node.machine.node === node && !node.stopping ? 'dropped' : null)
  }

  #retry(failure: keyof Fleet['counts'] | null): void {
    const { it, counts, options, random } = this.fleet
    if (failure !== null) counts[failure]++
    if (failure !== null && this.online) it.note(`${this.id} at ${this.#line!.machine.name}: ${failure}`)
    this.close()
    const [min, max] = options.retryMs
    this.connectAfter(min + random.float() * (max - min))
  }
}

class Device extends RetryingClient {
  constructor(fleet: Fleet, index: number) {
    super(fleet, `dev${String(index).padStart(7, '0')}`, index)
  }

  protected override setOnline(online: boolean): void {
    super.setOnline(online)
    this.fleet.online += online ? 1 : -1
    if (online) this.fleet.onOnline()
  }

  protected override begin(): void {
    const { options, random } = this.fleet
    const status = `status/${this.id}`
    const announce = () =>
      this.request(packetOf(HEAD.retained, [stringOf(status), [0, 2], Buffer.from('online')]), HEAD.puback, () => {
        this.setOnline(true)
        this.after(random.float() * options.intervalMs, () => this.#publish())
      })
    const flags = FLAG.will | (options.clean ? FLAG.clean : 0)
    this.login(flags, KEEP_ALIVE_SECONDS, [status, 'offline'], () => this.subscribe(`cmd/${this.id}/#`, announce))
  }

  #publish(): void {
    const { fleet } = this
    const sentMs = fleet.it.world.elapsedMs
    this.request(packetOf(HEAD.publish, [stringOf(`data/${this.id}`), [0, 3], TELEMETRY]), HEAD.puback, () => {
      fleet.counts.acknowledged++
      fleet.ackMsMax = Math.max(fleet.ackMsMax, fleet.it.world.elapsedMs - sentMs)
      this.after(fleet.options.intervalMs, () => this.#publish())
    })
  }
}

class BackEnd extends RetryingClient {
  /** The number of its CONNECTs that were accepted. */
  logins = 0
  readonly #prefix: string

  constructor(fleet: Fleet, id: string, prefix: string) {
    super(fleet, id, fleet.backEnds.length)
    this.#prefix = prefix
  }

  protected override begin(): void {
    this.login(0, 0, [], () => {
      this.logins++
      this.subscribe(`${this.#prefix}data/#`, () =>
        this.subscribe(`${this.#prefix}status/#`, () => this.setOnline(true)),
      )
    })
  }

  protected override received({ body }: RawPacket): void {
    const idAt = 2 + body.readUInt16BE(0)
    const [kind, device] = body.toString('latin1', 2, idAt).split('/')
    if (kind === 'status') this.fleet.statuses.set(device!, body.toString('latin1', idAt + 2))
    this.send(packetOf(HEAD.puback, [body.subarray(idAt, idAt + 2)]))
  }
}
