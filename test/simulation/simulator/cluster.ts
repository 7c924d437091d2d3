import { silentLogger } from '../../../src/base/logging.ts'
import type { Clock } from '../../../src/base/time/clock.ts'
import type { RangeClient } from '../../../src/kv/client/client.ts'
import { RoutedClient } from '../../../src/kv/client/routed-client.ts'
import type {
  BatchCallback,
  CommandBatch,
  QueryCallback,
  QueryRequest,
  RangeTransport,
} from '../../../src/kv/client/transport.ts'
import type { Engine } from '../../../src/kv/engine/engine.ts'
import type { MatchMessage } from '../../../src/kv/lease/index.ts'
import { MatchLeases } from '../../../src/kv/lease-driver/match-leases.ts'
import type { Coprocessor, RangeDescriptor, RangeObserver } from '../../../src/kv/range/coprocessor.ts'
import { decodePackets, encodePackets } from '../../../src/kv/remote/packet-codec.ts'
import { Store, type StoreOptions } from '../../../src/kv/store/store.ts'
import type { Packet } from '../../../src/kv/store/transport/packet.ts'
import type { CrashOptions, SimulatedEngine } from './simulated-engine.ts'
import type { SimulatedProcess, World } from './world.ts'

export interface ClusterOptions<Command, Response, Query, Answer, Effect> {
  world: World
  coprocessor: () => Coprocessor<Command, Response, Query, Answer, Effect>
  makeObserver: (store: string) => RangeObserver<Effect>
  /** The store names. The first `voters` of them hold the initial replicas. */
  stores: readonly string[]
  voters?: number
  splits?: readonly Uint8Array[]
  store?: Partial<StoreOptions>
  /** Encode and decode every packet. By default, packets are passed as objects. */
  codec?: boolean
  /**
   * Also lose, duplicate and reorder messages between clients and stores. By default, they arrive in order unless cut.
   */
  clientDatagrams?: boolean
  /** Called before a store starts. It may return a wrapper around the store's engine. */
  starting?: (store: string, engine: SimulatedEngine) => Engine
  /** Called when a store's disk fails. By default, the test fails. */
  fatal?: (store: string, error: Error) => void
  /** If set, responses wait for match leases. */
  leases?: {
    /** Returns the clock that a store uses for leases. */
    clock(clock: Clock, store: string): Clock
    loses(from: string, to: string, range: string): boolean
  }
  /** Called when a store responds to a client's batch. */
  answers?: (store: string, batch: CommandBatch<Command>, error: Error | null) => void
  /** Called for all packets that stores send. */
  sending?: (from: string, to: string, packets: readonly Packet[]) => void
  /** Replaces packets in transit. */
  altering?: (packets: readonly Packet[]) => readonly Packet[]
}

interface Running<Command, Response, Query, Answer, Effect> {
  store: Store
  engine: SimulatedEngine
  observer: RangeObserver<Effect>
  transport: RangeTransport<Command, Response, Query, Answer>
  leases: MatchLeases | null
}

type Frame<Command, Response, Query, Answer> =
  | { type: 'raft'; packets: readonly Packet[] | Uint8Array }
  | { type: 'lease'; range: string; message: MatchMessage }
  | { type: 'propose'; batch: CommandBatch<Command>; answer: BatchCallback<Response> }
  | { type: 'query'; request: QueryRequest<Query>; answer: QueryCallback<Answer> }
  | { type: 'reply'; deliver: () => void }

/** Stores on separate simulated machines, and their clients, on a network with loss, delay and partitions. */
export class SimulatedCluster<Command, Response, Query, Answer, Effect> {
  readonly world: World
  readonly #options: ClusterOptions<Command, Response, Query, Answer, Effect>
  readonly #processes = new Map<string, SimulatedProcess>()
  readonly #running = new Map<string, Running<Command, Response, Query, Answer, Effect>>()
  /** The stores whose disk has lost synced writes and that have not recovered from that yet. */
  readonly #lossy = new Set<string>()
  #clients = 0

  constructor(options: ClusterOptions<Command, Response, Query, Answer, Effect>) {
    this.#options = options
    this.world = options.world
    for (const name of options.stores) this.add(name)
  }

  /** Adds a machine with a store. */
  add(name: string): void {
    this.#processes.set(name, this.world.process(name))
    this.start(name)
  }

  get up(): string[] {
    return [...this.#running.keys()]
  }

  store(name: string): Store {
    return this.#of(name).store
  }

  engine(name: string): SimulatedEngine {
    return this.#of(name).engine
  }

  leases(name: string): MatchLeases {
    return this.#of(name).leases!
  }

  observer(name: string): RangeObserver<Effect> {
    return this.#of(name).observer
  }

  machine(name: string): SimulatedProcess {
    return this.#processes.get(name)!
  }

  start(name: string): void {
    if (this.#running.has(name)) return
    const { world } = this
    const { coprocessor, makeObserver, stores, voters = stores.length, splits = [], store: extra } = this.#options
    const machine = this.#processes.get(name)!
    machine.restart()
    const engine = machine.disk('db')
    const store = new Store({
      engine: this.#options.starting?.(name, engine) ?? engine,
      clock: machine.clock(),
      defer: machine.defer(),
      random: world.random,
      storeId: name,
      log: silentLogger,
      lossy: this.#lossy.has(name),
      fatal: (error) => (this.#options.fatal ?? ((_, cause) => world.fail(cause)))(name, error),
      send: (to, packets) => this.#send(name, to, packets),
      stores: () => this.up,
      // Unlike a real link, this network reorders packets, which aborts a snapshot whose chunks follow too closely.
      snapshotBytesPerSecond: 64 * 2 ** 20,
      ...extra,
    })
    const observer = makeObserver(name)
    const founders = stores.slice(0, voters)
    const leases = this.#makeLeases(name)
    const transport = store.open(coprocessor(), observer, {
      splits,
      stores: founders.includes(name) ? founders : [],
      watch: leases?.watch,
    })
    this.#running.set(name, { store, engine, observer, transport, leases })
    if (this.#lossy.has(name)) void store.flushed().then(() => this.#lossy.delete(name))
    machine.attach((from, message) => {
      const frame = message as Frame<Command, Response, Query, Answer>
      const reply = (deliver: () => void) => this.#say(name, from, { type: 'reply', deliver })
      if (frame.type === 'raft') {
        const { packets } = frame
        store.receive(from, packets instanceof Uint8Array ? decodePackets(packets) : packets)
      } else if (frame.type === 'propose') {
        transport.propose(name, frame.batch, (...answer) => {
          if (answer[1] !== null) this.#options.answers?.(name, frame.batch, answer[0])
          reply(() => frame.answer(...answer))
        })
      } else if (frame.type === 'lease') leases?.received(from, frame.range, frame.message)
      else if (frame.type === 'query') {
        transport.query(name, frame.request, (...answer) => reply(() => frame.answer(...answer)))
      }
    })
  }

  /** Makes the store's disk report lost writes at every start, until the store has recovered from that. */
  loses(name: string): void {
    this.#lossy.add(name)
  }

  crash(name: string, options?: CrashOptions): void {
    const running = this.#running.get(name)
    if (running === undefined) return
    this.#running.delete(name)
    const ranges = running.store.ranges()
    running.store.abandon()
    this.#processes.get(name)!.crash(options)
    for (const { descriptor } of ranges) running.observer.closed(descriptor)
  }

  /** Creates a client on the network, which learns the ranges from any running store. */
  client(deadlineMs = 59_000): RangeClient<Command, Response, Query, Answer> {
    const { world } = this
    const name = `client-${++this.#clients}`
    world.network.attach(name, (_from, message) => (message as { deliver: () => void }).deliver())
    const transport: RangeTransport<Command, Response, Query, Answer> = {
      propose: (store, batch, answer) => this.#say(name, store, { type: 'propose', batch, answer }),
      query: (store, request, answer) => this.#say(name, store, { type: 'query', request, answer }),
      knownRanges: () => this.#gossipedRanges(),
      schedule: (flush) => world.defer(flush),
    }
    return new RoutedClient({
      service: this.#options.coprocessor().service,
      transport,
      incarnation: name,
      clock: world.clock,
      random: world.random,
      log: { ...silentLogger, error: (fields, message) => world.fail(Object.assign(new Error(message), fields)) },
      limits: { deadlineMs },
    })
  }

  /** Returns the store that claims to lead the range with the highest term, or null. */
  leader(range: string): string | null {
    let found: { name: string; term: number } | null = null
    for (const [name, { store }] of this.#running) {
      const stats = store.ranges().find(({ descriptor }) => descriptor.id === range)
      if (stats?.leads === true && (found === null || stats.term > found.term)) found = { name, term: stats.term }
    }
    return found?.name ?? null
  }

  health(): string[] {
    return [...this.#running].flatMap(([name, { store }]) =>
      store.health().map(({ part, message }) => `${name} ${part}: ${message}`),
    )
  }

  #makeLeases(name: string): MatchLeases | null {
    const { leases } = this.#options
    if (leases === undefined) return null
    const { random, network } = this.world
    const clock = leases.clock(this.machine(name).clock(), name)
    const send = (to: string, range: string, message: MatchMessage) => {
      if (!leases.loses(name, to, range)) network.send(name, to, { type: 'lease', range, message })
    }
    return new MatchLeases({ name, clock, random, log: silentLogger, send })
  }

  #send(from: string, to: string, packets: readonly Packet[]): void {
    const { sending, altering, codec = false } = this.#options
    sending?.(from, to, packets)
    const sent = altering?.(packets) ?? packets
    const frame = codec ? new Uint8Array(encodePackets(sent)) : sent
    this.world.network.send(from, to, { type: 'raft', packets: frame })
  }

  #say(from: string, to: string, frame: Frame<Command, Response, Query, Answer>): void {
    const { network } = this.world
    if (this.#options.clientDatagrams === true) network.send(from, to, frame)
    else network.stream(from, to, frame)
  }

  #gossipedRanges(): RangeDescriptor[] {
    return [...this.#running.values()].flatMap(({ transport }) => transport.knownRanges())
  }

  #of(name: string): Running<Command, Response, Query, Answer, Effect> {
    const running = this.#running.get(name)
    if (running === undefined) throw new Error(`Store ${name} is down`)
    return running
  }
}
