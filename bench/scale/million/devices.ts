/**
 * The MQTT 3.1.1 devices inside a node's process. Each has a will, a filter of its own and the common topic, and replies
 * to every broadcast.
 */
import type { Scheduler } from '../../../src/base/scheduling/scheduler.ts'
import {
  CONNACK,
  encodeAck,
  encodeConnect,
  encodePublish,
  encodeSubscribe,
  PINGRESP,
  PUBACK,
  pingPacket,
  type Received,
  refusedCode,
  SUBACK,
  scan,
} from '../../../src/loadgen/codec.ts'
import type { MqttServer } from '../../../src/mqtt/index.ts'
import { BROADCAST_TOPIC, type FleetCounts, type FleetSpec, REPLY_PREFIX, WILL_PREFIX } from './spec.ts'
import { Wire } from './wires.ts'

export interface Broker {
  mqtt: Pick<MqttServer, 'accept'>
  scheduler: Scheduler
  clock: { monotonic(): number }
}

/** A listener that is behind accepts this many connections in a turn. */
const ACCEPTS_PER_TURN = 32
const RETRY_MS = 1_000
const PING_TICK_MS = 20

const nameOf = (device: number) => `c${String(device).padStart(7, '0')}`

export class Fleet {
  readonly counts: FleetCounts = emptyCounts()
  readonly spec: FleetSpec
  readonly broker: Broker
  /** The number of the last broadcast that each device received, or 0. */
  readonly lastBroadcast: Uint32Array
  readonly #devices: (Device | null)[]
  /** The devices that have yet to connect. */
  #waiting: number[] = []
  #isAccepting = false

  constructor(spec: FleetSpec, broker: Broker) {
    this.spec = spec
    this.broker = broker
    this.lastBroadcast = new Uint32Array(spec.count)
    this.#devices = Array.from({ length: spec.count }, () => null)
    this.#pingEvenly()
  }

  arrive(): void {
    this.#waiting = this.#devices.flatMap((device, index) => (device === null ? index : [])).reverse()
    this.#acceptSoon()
  }

  vanish(): void {
    for (const device of this.#devices) device?.close()
    this.#devices.fill(null)
    this.counts.online = this.counts.connected = 0
  }

  onOnline(): void {
    this.counts.online++
    this.#acceptSoon()
  }

  onClosed(index: number, wasOnline: boolean): void {
    this.#devices[index] = null
    this.counts.connected--
    if (wasOnline) {
      this.counts.online--
      this.counts.disconnects++
      return
    }
    this.counts.refusals++
    setTimeout(() => {
      this.#waiting.push(index)
      this.#acceptSoon()
    }, RETRY_MS)
  }

  get #mayAccept(): boolean {
    return this.#waiting.length > 0 && this.counts.connected - this.counts.online < this.spec.arriving
  }

  #acceptSoon(): void {
    if (this.#isAccepting || !this.#mayAccept) return
    this.#isAccepting = true
    setImmediate(() => {
      for (let i = 0; i < ACCEPTS_PER_TURN && this.#mayAccept; i++) this.#accept(this.#waiting.pop()!)
      this.#isAccepting = false
      this.#acceptSoon()
    })
  }

  #accept(index: number): void {
    if (this.#devices[index] !== null) return
    const { mqtt, scheduler, clock } = this.broker
    const device = (this.#devices[index] = new Device(this, index))
    this.counts.connected++
    scheduler.arrive(() => {
      mqtt.accept(device, {
        listener: 'tcp',
        type: 'tcp',
        remoteAddress: `127.${1 + (index >> 16)}.${(index >> 8) & 255}.${index & 255}`,
        remotePort: 50_000,
        secure: false,
        certificate: null,
        certificateTenant: null,
        acceptedAtMs: clock.monotonic(),
        handshakeMs: 0,
      })
      device.connect()
    })
  }

  /** Each device pings once in its keep-alive interval. */
  #pingEvenly(): void {
    const { count, keepAliveSeconds } = this.spec
    const beganMs = performance.now()
    let pings = 0
    setInterval(() => {
      const due = ((performance.now() - beganMs) / 1000 / keepAliveSeconds) * count
      for (; pings < due; pings++) this.#devices[pings % count]?.ping()
    }, PING_TICK_MS).unref()
  }
}

export function emptyCounts(): FleetCounts {
  const connections = { online: 0, connected: 0, resumed: 0, refusals: 0, disconnects: 0 }
  return { ...connections, pongs: 0, received: 0, misdelivered: 0, repliesAcknowledged: 0 }
}

/** The bytes that a device is scanning. */
let output: Buffer = Buffer.alloc(0)

class Device extends Wire implements Received {
  readonly #fleet: Fleet
  readonly #index: number
  #isOnline = false

  constructor(fleet: Fleet, index: number) {
    super()
    this.#fleet = fleet
    this.#index = index
  }

  get #name(): string {
    return nameOf(this.#fleet.spec.first + this.#index)
  }

  connect(): void {
    const { clean, keepAliveSeconds } = this.#fleet.spec
    const clientId = this.#name
    const will = { topic: WILL_PREFIX + clientId, payload: clientId, qos: 1 } as const
    this.send(encodeConnect({ version: 4, clientId, clean, keepAliveSeconds, will }))
  }

  ping(): void {
    if (this.#isOnline) this.send(pingPacket)
  }

  onControl(type: number, body: number, end: number): void {
    const { counts } = this.#fleet
    if (type === PINGRESP) counts.pongs++
    else if (type === SUBACK && refusedCode(output, body, end, false) > 0) this.destroy()
    else if (type === SUBACK) this.#goOnline()
    else if (type !== CONNACK || output[body + 1] !== 0) return
    else if (output[body] === 0) this.send(encodeSubscribe(4, 1, [`cmd/${this.#name}/#`, BROADCAST_TOPIC], 1))
    else {
      counts.resumed++
      this.#goOnline()
    }
  }

  onPublish(_head: number, packetId: number, payload: number): void {
    const { counts, lastBroadcast } = this.#fleet
    const broadcast = output.readUInt32BE(payload)
    if (packetId !== 0) this.send(encodeAck(PUBACK, packetId))
    if (broadcast <= lastBroadcast[this.#index]!) return void counts.misdelivered++
    lastBroadcast[this.#index] = broadcast
    counts.received++
    const name = this.#name
    const reply = { topic: REPLY_PREFIX + name, payload: Buffer.from(`${name} ${broadcast}`), packetId: 1 + broadcast }
    this.send(encodePublish({ version: 4, qos: 1, retain: false, ...reply }))
  }

  onAck(): void {
    this.#fleet.counts.repliesAcknowledged++
  }

  protected receive(bytes: Buffer): void {
    output = bytes
    if (scan(bytes, 0, bytes.length, false, this) < bytes.length) throw new Error('The broker wrote a part of a packet')
  }

  protected closedByBroker(): void {
    this.#fleet.onClosed(this.#index, this.#isOnline)
  }

  protected depart(close: () => void): void {
    this.#fleet.broker.scheduler.depart(close)
  }

  #goOnline(): void {
    this.#isOnline = true
    this.#fleet.onOnline()
  }
}
