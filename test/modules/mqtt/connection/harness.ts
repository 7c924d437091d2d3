import { GuardedAuth } from '../../../../src/auth/index.ts'
import { type Logger, silentLogger } from '../../../../src/base/logging.ts'
import { type Clock, seededRandom } from '../../../../src/base/time/clock.ts'
import { HybridClock } from '../../../../src/base/time/hlc.ts'
import { createDist, type DistService } from '../../../../src/dist/index.ts'
import { EVENTS, EventBus, ReservedTopics } from '../../../../src/events/index.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { Store } from '../../../../src/kv/store/store.ts'
import type { ClientRegistryDriver, ClusterClients } from '../../../../src/mqtt/client-registry/index.ts'
import { encodePacket, type Packet, type ProtocolVersion, type Publish } from '../../../../src/mqtt/codec/index.ts'
import {
  LocalTable,
  type MqttOptions,
  type MqttParts,
  MqttServer,
  Router,
  type RouterParts,
  SessionRoutes,
  TenantTraffic,
} from '../../../../src/mqtt/index.ts'
import type { ConnectionInfo } from '../../../../src/mqtt/listener/index.ts'
import type { OtherNodes } from '../../../../src/mqtt/routing/clean/remote-route.ts'
import {
  type AuthPlugin,
  type BalancerPlugin,
  type BrokerEvent,
  noRedirect,
  type TenantSettings,
  type ThrottlePlugin,
  type UserPropertiesPlugin,
} from '../../../../src/plugin/index.ts'
import { Quotas, SettingsSource } from '../../../../src/tenant/index.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { ClusterOfOne, LOADED_METADATA } from '../../../support/cluster-of-one.ts'
import { realScheduler } from '../../../support/scheduler.ts'
import { connectOf, identityOf, subscriptionOf } from '../session/values.ts'
import { FakeInbox, FakeRetain } from './fake-services.ts'
import { FakeTransport } from './fake-transport.ts'

const OPTIONS: MqttOptions = {
  listeners: [],
  packetBytesMax: 1 << 20,
  connectTimeoutMs: 10_000,
  connectionsMax: 100_000,
  connectionRatePerSecond: 100_000,
  handshakesMax: 256,
  outputBytesPerConnectionMax: 1 << 20,
  processBytesMax: Number.POSITIVE_INFINITY,
  heldBytesMax: 1 << 28,
  flapping: { enabled: false, disconnectsMax: 3, windowSeconds: 60, banSeconds: 300, clientsMax: 100 },
  inFlight3Max: 4096,
  inFlightBytesMax: 1024 * 1024,
}

export interface HarnessOptions {
  options?: Partial<MqttOptions>
  settings?: Partial<TenantSettings>
  auth?: Partial<AuthPlugin>
  others?: OtherNodes
  clients?: ClusterClients
  balancer?: BalancerPlugin
  userProperties?: UserPropertiesPlugin
  throttle?: ThrottlePlugin
  log?: Logger
  streams?: MqttParts['streams']
  router?: Partial<RouterParts>
  /** Also records per-message events. */
  eachMessage?: boolean
}

/**
 * A complete MQTT server in memory. Connections, sessions, routing and `dist` are real. Sockets, `inbox` and `retain`
 * are fakes, and the clock is virtual, so no test waits.
 */
export class Harness {
  readonly world = new World({ seed: 1 })
  readonly clock: Clock = this.world.clock
  readonly inbox = new FakeInbox()
  readonly retain = new FakeRetain()
  readonly settings: SettingsSource
  readonly quotas: Quotas
  readonly bus = new EventBus({ clock: this.clock, logger: silentLogger })
  readonly events: BrokerEvent[] = []
  readonly traffic = new TenantTraffic()
  readonly dist: DistService
  readonly table: LocalTable
  readonly router: Router
  readonly server: MqttServer
  readonly registry: ClientRegistryDriver
  #clients = 0

  constructor(given: HarnessOptions = {}) {
    const { options = {}, settings = {}, auth = {}, balancer = noRedirect } = given
    const { others, clients, throttle, userProperties, eachMessage } = given
    const { clock, bus } = this
    const { log = silentLogger } = given
    // Per-message events switch the server to a slower code path, so they are enabled only on request.
    const rare = Object.entries(EVENTS).filter(([, spec]) => !('perMessage' in spec))
    const types = eachMessage ? null : rare.map(([type]) => type)
    bus.add({ name: 'test', types, report: (event) => void this.events.push(event) })
    this.settings = new SettingsSource({ configured: { default: settings }, plugin: null, logger: log })
    this.quotas = new Quotas({ clock, settings: this.settings, events: bus, ...(throttle && { throttle }) })
    const defer = (callback: () => void) => void setImmediate(callback)
    const store = new Store({
      engine: new MemoryEngine(),
      clock,
      random: seededRandom(1),
      storeId: 'n1',
      log,
      defer,
    })
    const cluster = new ClusterOfOne('n1', clock)
    const scheduler = given.router?.scheduler ?? realScheduler(clock)
    this.dist = createDist({
      serve: (coprocessor, observer, { watch }) => store.serve(coprocessor, observer, { watch }),
      leased: { leases: cluster.matchLeases, clock },
      defer,
      scheduler,
      cacheBytesMax: 1 << 24,
      seed: 1,
    })
    const node = 'n1'
    this.table = new LocalTable(this.dist, node, 1, { events: bus, quotas: this.quotas })
    const { dist, inbox, retain, table, traffic } = this
    this.router = new Router({
      scheduler,
      dist,
      inbox,
      retain,
      table,
      node,
      log,
      traffic,
      settings: this.settings,
      brokers: new Map(),
      reservedTopics: new ReservedTopics(),
      clock,
      prefixes: [],
      receivers: [],
      events: bus,
      ...cluster.routing({
        table,
        settings: this.settings,
        events: bus,
        lease: inbox.lease,
        matchOf: (tenant, topic) => dist.match(tenant, topic),
        redeliver: (...unfinished) => this.router.redeliver(...unfinished),
      }),
      ...(others === undefined ? {} : { others }),
      ...given.router,
    })
    const plugin: AuthPlugin = {
      name: 'test',
      generation: 0,
      authenticate: () => ({ result: 'accepted', identity: identityOf() }),
    }
    // Getters stay getters: a plugin's generation changes.
    Object.defineProperties(plugin, Object.getOwnPropertyDescriptors(auth))
    const routes = new SessionRoutes({ dist, inbox, settings: this.settings, clock, log })
    inbox.ended = (...session) => void routes.removeEnded(...session)
    this.registry = cluster.clientRegistry()
    this.server = new MqttServer(
      {
        dist,
        inbox,
        retain,
        table,
        node,
        log,
        clock,
        routes,
        traffic,
        router: this.router,
        scheduler,
        auth: new GuardedAuth(plugin, { clock, logger: log, events: bus, trusted: false }),
        balancer,
        ...(userProperties === undefined ? {} : { userProperties }),
        settings: this.settings,
        events: bus,
        hlc: new HybridClock(),
        ...(given.streams && { streams: given.streams }),
        clients: clients ?? this.registry,
        metadata: LOADED_METADATA,
        delay: cluster.peers.pacer.delay,
      },
      { ...OPTIONS, ...options },
    )
  }

  /** Starts the server's ticks. The clock starts above 0, as it does in a real process. */
  async start(): Promise<this> {
    await this.world.run(1000)
    await this.server.start()
    await this.until(() => this.dist.ready())
    return this
  }

  /** A connection without CONNECT. */
  open(info: Partial<ConnectionInfo> = {}): FakeTransport {
    const transport = new FakeTransport()
    this.server.accept(transport, {
      listener: 'tcp',
      type: 'tcp',
      remoteAddress: '192.0.2.1',
      remotePort: 1,
      secure: false,
      certificate: null,
      certificateTenant: null,
      acceptedAtMs: this.clock.monotonic(),
      ...info,
    })
    return transport
  }

  /** A connection whose CONNECT was sent. */
  begin(fields: Parameters<typeof connectOf>[0] = {}, info: Partial<ConnectionInfo> = {}): Client {
    const client = new Client(this, this.open(info), fields.version ?? 5)
    client.id = fields.clientId ?? `c${++this.#clients}`
    client.send(connectOf({ ...fields, clientId: client.id }))
    return client
  }

  /** A connection that was accepted. */
  async connect(fields: Parameters<typeof connectOf>[0] = {}): Promise<Client> {
    const client = this.begin(fields)
    await client.expect('connack')
    return client
  }

  async subscriber(filter: string, qos: 0 | 1 | 2 = 0, fields: Parameters<typeof connectOf>[0] = {}): Promise<Client> {
    const client = await this.connect(fields)
    await client.subscribe(filter, qos)
    return client
  }

  /** Runs event loop turns, without advancing the clock, until `condition` holds. */
  async until(condition: () => boolean, turns = 500): Promise<void> {
    for (let turn = 0; turn < turns; turn++) {
      if (condition()) return
      await new Promise<void>((resolve) => setImmediate(resolve))
    }
    throw new Error('The condition does not hold')
  }

  /** Runs pending work without advancing the clock. */
  async settle(turns = 10): Promise<void> {
    for (let turn = 0; turn < turns; turn++) await new Promise<void>((resolve) => setImmediate(resolve))
  }

  run(ms: number): Promise<void> {
    return this.world.run(ms)
  }

  /** Advances the clock in small steps, and runs the pending work after each, as admission control needs. */
  async pass(ms: number): Promise<void> {
    for (let left = ms; left > 0; left -= 50) {
      await this.run(50)
      for (let turns = 0; turns < 400; turns += 10) {
        await this.settle(10)
        if (!process.getActiveResourcesInfo().includes('Immediate')) break
      }
    }
  }

  /** Returns the recorded events of one type. */
  eventsOf(type: string): BrokerEvent[] {
    return this.events.filter((event) => event.type === type)
  }

  /** Returns the value of one metric. */
  metric(name: string, labels: Record<string, string> = {}): number {
    let found = Number.NaN
    const note = (metric: string, _help: string, value: number, given: Readonly<Record<string, string>> = {}) => {
      if (metric === name && Object.entries(labels).every(([key, label]) => given[key] === label)) found = value
    }
    for (const source of [this.server, this.traffic]) {
      source.collect({
        counter: note,
        gauge: note,
        histogram: (...[metric, help, { count }, given]) => note(metric, help, count, given),
      })
    }
    return found
  }
}

/** A test client that sends and receives decoded packets. */
export class Client {
  id = ''
  readonly transport: FakeTransport
  readonly version: ProtocolVersion
  readonly #harness: Harness
  #inbox: Packet[] = []
  #packetId = 0

  constructor(harness: Harness, transport: FakeTransport, version: ProtocolVersion) {
    this.#harness = harness
    this.transport = transport
    this.version = version
    transport.version = version
  }

  get closed(): boolean {
    return this.transport.ended
  }

  /** Sends packets, all in one read of the broker. */
  send(...packets: Packet[]): void {
    this.transport.send(Buffer.concat(packets.map((packet) => encodePacket(packet, this.version))))
  }

  /** Returns the received packets that no `expect` has consumed. */
  arrived(): Packet[] {
    this.#inbox.push(...this.transport.take())
    return this.#inbox
  }

  /** Consumes the next packet of a type, and leaves earlier packets of other types. */
  async expect<Type extends Packet['type']>(type: Type): Promise<Packet & { type: Type }> {
    const find = () => this.arrived().findIndex((packet) => packet.type === type)
    await this.#harness.until(() => find() >= 0).catch(() => this.#missing(type))
    const [packet] = this.#inbox.splice(find(), 1)
    return packet as Packet & { type: Type }
  }

  async expectClose(): Promise<void> {
    await this.#harness.until(() => this.closed).catch(() => this.#missing('close'))
  }

  /** The reason code of the DISCONNECT with which the broker ended the connection. */
  async expectDisconnect(): Promise<number> {
    const { reasonCode } = await this.expect('disconnect')
    await this.expectClose()
    return reasonCode
  }

  async subscribe(filter: string, qos: 0 | 1 | 2 = 0, fields = {}): Promise<number> {
    const packetId = this.nextId()
    const subscriptions = [subscriptionOf(filter, { qos, ...fields })]
    this.send({ type: 'subscribe', packetId, subscriptions, properties: {} })
    const suback = await this.expect('suback')
    return suback.reasonCodes[0]!
  }

  /** Returns the packet id. */
  publish(topic: string, payload: string | Buffer = '', fields: Partial<Publish> = {}): number {
    const packet = this.publishOf(topic, payload, fields)
    this.send(packet)
    return packet.packetId
  }

  publishOf(topic: string, payload: string | Buffer = '', fields: Partial<Publish> = {}): Publish {
    const packetId = fields.packetId ?? (fields.qos ? this.nextId() : 0)
    const bytes = typeof payload === 'string' ? Buffer.from(payload) : payload
    const plain = { qos: 0, retain: false, dup: false, properties: {} } as const
    return { type: 'publish', topic, payload: bytes, ...plain, ...fields, packetId }
  }

  ack(type: 'puback' | 'pubrec' | 'pubrel' | 'pubcomp', packetId: number, reasonCode = 0): void {
    this.send({ type, packetId, reasonCode, properties: {} })
  }

  nextId(): number {
    return ++this.#packetId
  }

  /** Packets so far, in a line each. */
  lines(): string[] {
    return this.arrived().map((packet) => ('packetId' in packet ? `${packet.type} ${packet.packetId}` : packet.type))
  }

  /** Consumes the received PUBLISH packets and returns their payloads. */
  payloads(): string[] {
    const publishes = this.arrived().filter((packet) => packet.type === 'publish')
    this.#inbox = this.#inbox.filter((packet) => packet.type !== 'publish')
    return publishes.map(({ payload }) => payload.toString())
  }

  #missing(what: string): never {
    throw new Error(`No ${what}; arrived: ${JSON.stringify(this.lines())}, closed: ${this.closed}`)
  }
}
