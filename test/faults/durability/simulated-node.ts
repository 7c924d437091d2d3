import { GuardedAuth } from '../../../src/auth/index.ts'
import { NoAuth } from '../../../src/auth/none.ts'
import { assert } from '../../../src/base/assert.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import type { Clock } from '../../../src/base/time/clock.ts'
import { HybridClock } from '../../../src/base/time/hlc.ts'
import { EventBus, ReservedTopics } from '../../../src/events/index.ts'
import type { DataPlane } from '../../../src/features/data-plane.ts'
import type { Engine } from '../../../src/kv/engine/engine.ts'
import { Store } from '../../../src/kv/store/store.ts'
import { type MqttOptions, MqttServer } from '../../../src/mqtt/index.ts'
import type { Transport } from '../../../src/mqtt/listener/index.ts'
import { startDataPlane } from '../../../src/node/data-plane.ts'
import { verifyNode } from '../../../src/node/verify.ts'
import { noRedirect, type TenantSettings } from '../../../src/plugin/index.ts'
import { SettingsSource } from '../../../src/tenant/index.ts'
import type { CrashOptions } from '../../simulation/simulator/simulated-engine.ts'
import type { SimulatedProcess, World } from '../../simulation/simulator/world.ts'
import { ClusterOfOne, LEASE_PORTS } from '../../support/cluster-of-one.ts'
import type { Dial } from './peer.ts'

const OPTIONS: MqttOptions = {
  listeners: [],
  packetBytesMax: 1 << 20,
  connectTimeoutMs: 10_000,
  connectionsMax: 1_000,
  connectionRatePerSecond: 100_000,
  handshakesMax: 256,
  outputBytesPerConnectionMax: 1 << 20,
  processBytesMax: Number.POSITIVE_INFINITY,
  heldBytesMax: 1 << 28,
  flapping: { enabled: false, disconnectsMax: 3, windowSeconds: 60, banSeconds: 300, clientsMax: 100 },
  inFlight3Max: 4_096,
  inFlightBytesMax: 1_048_576,
}
/** The maximum one-way latency, in ms. */
const LATENCY_MS_MAX = 2

export interface SimulatedNodeOptions {
  world: World
  settings?: Partial<TenantSettings>
  /** Wraps the engine between the dataPlane and the disk. */
  wrap?: (disk: Engine) => Engine
  /** The maximum disk latency per batch, in ms. Default 5. */
  writeMsMax?: number
  /** How many unsynced batches survive a crash. Default: a random number. */
  loss?: CrashOptions
}

interface Running {
  dataPlane: DataPlane
  server: MqttServer
  wires: Set<Wire>
}

/**
 * A whole node in a simulated process: the real dataPlane and MQTT server, a disk that loses unsynced writes in a crash,
 * and connections with latency. Only the sockets and the disk are simulated.
 */
export class SimulatedNode {
  crashes = 0
  #starts = 0
  readonly #options: SimulatedNodeOptions
  readonly #process: SimulatedProcess
  #running: Running | null = null

  constructor(options: SimulatedNodeOptions) {
    this.#options = options
    this.#process = options.world.process('node')
  }

  get up(): boolean {
    return this.#running !== null
  }

  /** Returns the node's health problems, if any. */
  health(): string[] {
    return (this.#running?.dataPlane.health().reasons ?? []).map(({ part, message }) => `${part}: ${message}`)
  }

  start(): void {
    const { world, wrap = (disk: Engine) => disk, writeMsMax = 5 } = this.#options
    this.#process.restart()
    this.#process.writeMsMax = writeMsMax
    const clock = this.#process.clock()
    const plugins = this.#plugins(clock)
    const log = { ...silentLogger, error: (fields: object, message: string) => world.fail(failure(fields, message)) }
    const common = { clock, log, random: world.random, defer: this.#process.defer() }
    const engine = wrap(this.#process.disk('store'))
    const store = new Store({
      ...common,
      engine,
      storeId: 'node',
      fatal: (error) => world.fail(error),
    })
    const incarnations = { next: () => ++this.#starts }
    const others = new ClusterOfOne('node', clock, common.defer)
    const cluster = { others, ranges: others.ranges(store), leases: LEASE_PORTS, hlc: new HybridClock() }
    const dataPlane = startDataPlane({ ...common, ...cluster, plugins, node: 'node', incarnations, turnMsMax: 1_000 })
    const parts = { ...dataPlane.parts, clients: dataPlane.parts.clients! }
    const server = new MqttServer({ ...parts, ...plugins, clock, log, node: 'node' }, OPTIONS)
    this.#running = { dataPlane, server, wires: new Set() }
    void server.start()
  }

  /** Crashes the process. Some or all unsynced writes are lost, as are the bytes in transit. */
  crash(): void {
    if (this.#running === null) return
    this.crashes++
    const { wires } = this.#running
    this.#running = null
    this.#process.crash(this.#options.loss)
    for (const wire of wires) wire.cut()
  }

  /** The disk of the stopped node. */
  get disk(): Engine {
    assert(!this.up, 'The disk of a running node must not be read')
    return this.#process.disk('store')
  }

  /** Connects a client. */
  readonly dial: Dial = ({ onData, onClose }) => {
    const { world } = this.#options
    const wire = new Wire(world, onData, onClose)
    const running = this.#running
    if (running === null) {
      world.clock.after(LATENCY_MS_MAX, () => wire.cut())
      return wire
    }
    running.wires.add(wire)
    wire.onGone = () => running.wires.delete(wire)
    running.server.accept(wire.transport, {
      listener: 'tcp',
      type: 'tcp',
      remoteAddress: '127.0.0.1',
      remotePort: 1,
      secure: false,
      certificate: null,
      certificateTenant: null,
      acceptedAtMs: world.clock.monotonic(),
    })
    return wire
  }

  #plugins(clock: Clock) {
    const events = new EventBus({ clock, logger: silentLogger })
    const configured = { default: { queueMessagesMax: 1_000_000, ...this.#options.settings } }
    const settings = new SettingsSource({ configured, plugin: null, logger: silentLogger })
    const auth = new GuardedAuth(new NoAuth(), { clock, logger: silentLogger, events, trusted: true })
    return { auth, events, settings, balancer: noRedirect, reservedTopics: new ReservedTopics() }
  }
}

/** An in-memory connection that delivers the bytes of each direction in order, after a delay. */
class Wire {
  onGone: () => void = () => {}
  readonly transport: WireTransport
  readonly #world: World
  readonly #onData: (bytes: Buffer) => void
  readonly #onClose: () => void
  #closed = false
  /** The arrival time of the last data in each direction, which later data must not overtake. */
  #inMs = 0
  #outMs = 0

  constructor(world: World, onData: (bytes: Buffer) => void, onClose: () => void) {
    this.#world = world
    this.#onData = onData
    this.#onClose = onClose
    this.transport = new WireTransport(this)
  }

  // --- the client's side

  write(bytes: Buffer): void {
    const copy = Buffer.from(bytes)
    this.#inMs = this.#arrival(this.#inMs)
    this.#at(this.#inMs, () => {
      if (!this.#closed) this.transport.arrive(copy)
    })
  }

  destroy(): void {
    this.#inMs = this.#arrival(this.#inMs)
    this.#at(this.#inMs, () => this.close())
  }

  // --- the broker's side

  toClient(bytes: Buffer): void {
    this.#outMs = this.#arrival(this.#outMs)
    this.#at(this.#outMs, () => {
      if (!this.#closed) this.#onData(bytes)
    })
  }

  closeLater(): void {
    this.#outMs = this.#arrival(this.#outMs)
    this.#at(this.#outMs, () => this.close())
  }

  /** Closes the connection and notifies both sides. */
  close(): void {
    if (!this.#cutClient()) return
    this.transport.gone()
  }

  /** Cuts the connection because the broker has crashed. Only the client is notified. */
  cut(): void {
    this.#cutClient()
  }

  #cutClient(): boolean {
    if (this.#closed) return false
    this.#closed = true
    this.onGone()
    this.#onClose()
    return true
  }

  #arrival(lastMs: number): number {
    const { clock, random } = this.#world
    return Math.max(lastMs, clock.monotonic() + random.float() * LATENCY_MS_MAX)
  }

  #at(ms: number, callback: () => void): void {
    this.#world.clock.after(ms - this.#world.clock.monotonic(), callback)
  }
}

class WireTransport implements Transport {
  onData: (buffer: Buffer) => void = () => {}
  onClose: (error: Error | null) => void = () => {}
  onDrain: () => void = () => {}
  readonly writableBytes = 0
  readonly #wire: Wire
  #paused = false
  #ended = false
  #unread: Buffer[] = []

  constructor(wire: Wire) {
    this.#wire = wire
  }

  write(buffer: Buffer): boolean {
    if (this.#ended) return false
    this.#wire.toClient(Buffer.from(buffer))
    return true
  }

  pause(): void {
    this.#paused = true
  }

  resume(): void {
    this.#paused = false
    setImmediate(() => this.#feed())
  }

  end(buffer?: Buffer): void {
    if (this.#ended) return
    if (buffer !== undefined) this.write(buffer)
    this.#ended = true
    this.#wire.closeLater()
  }

  destroy(): void {
    this.#ended = true
    this.#wire.closeLater()
  }

  setNoDelay(): void {}

  arrive(bytes: Buffer): void {
    this.#unread.push(bytes)
    this.#feed()
  }

  gone(): void {
    this.#ended = true
    this.onClose(null)
  }

  #feed(): void {
    while (!this.#paused && !this.#ended) {
      const bytes = this.#unread.shift()
      if (bytes === undefined) return
      this.onData(bytes)
    }
  }
}

function failure(fields: object, message: string): Error {
  const cause = 'err' in fields ? fields.err : fields
  return new Error(`${message}: ${cause instanceof Error ? cause.message : JSON.stringify(cause)}`, { cause })
}

/** Returns the damage that `flockmq check` would report. */
export function damageOf(engine: Engine): string[] {
  const found: string[] = []
  verifyNode(engine, {
    family: (family, range) => ({
      damage: (key, reason) => {
        const name = key === null ? range : JSON.stringify(Buffer.from(key).toString('latin1'))
        found.push(`${family} ${name}: ${reason}`)
      },
      count: () => {},
      step: () => {},
    }),
  })
  return found
}
