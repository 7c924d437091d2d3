import { silentLogger } from '../../../../src/base/logging.ts'
import type { Clock } from '../../../../src/base/time/clock.ts'
import type {
  Address,
  ClusterId,
  Exchange,
  Input,
  NodeProfile,
  Persistent,
  SwimOptions,
  Underlay,
  UnderlayEvent,
} from '../../../../src/cluster/underlay/core/index.ts'
import type { TransportHandlers } from '../../../../src/cluster/underlay/shell/transport.ts'
import { type GossipTransport, UnderlayLoop } from '../../../../src/cluster/underlay/underlay-loop.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import type { NetworkOptions } from '../../../simulation/simulator/network.ts'
import { World } from '../../../simulation/simulator/world.ts'

export interface SimClusterOptions {
  seed: number
  hosts: number
  network?: Partial<NetworkOptions>
  swim?: Partial<SwimOptions>
  /** The seeds of node `index`. By default, the first node has none and is the seed of all others. */
  seeds?: (index: number) => readonly number[]
  expect?: number
  profile?: (index: number) => NodeProfile
  /** Whether to start all nodes immediately. */
  start?: boolean
  /** Whether the nodes believe that the operating system chose their ports. */
  ephemeralPorts?: boolean
  /** Whether the nodes believe that other hosts can reach them. */
  exposed?: boolean
  clusterName?: (index: number) => string
  /** Length of node ids, to get realistic packet sizes. Default: as short as possible. */
  idLength?: number
}

/** Runs the real underlay loops in the simulated world, with encoded datagrams and a model of TCP. */
export class SimCluster {
  readonly world: World
  readonly hosts: SimHost[] = []
  readonly options: SimClusterOptions
  readonly #cuts = new Set<string>()

  constructor(options: SimClusterOptions) {
    this.options = options
    this.world = new World({ seed: options.seed, network: options.network ?? {} })
    for (let index = 0; index < options.hosts; index++) this.hosts.push(new SimHost(this, index))
    if (options.start) for (const host of this.hosts) host.start()
  }

  get now(): number {
    return this.world.elapsedMs
  }

  /** Runs for `ms` of simulated time; `every` is called each `everyMs`. */
  run(ms: number, every: () => void = () => {}, everyMs = ms): void {
    let over = false
    const clock = this.world.clock
    const again = () => {
      every()
      clock.after(everyMs, again)
    }
    const stop = clock.after(everyMs, again)
    clock.after(ms, () => {
      over = true
    })
    while (!over) this.world.step()
    stop()
    // Disable the callback, because its timer may still be scheduled.
    every = () => {}
    everyMs = 1e12
  }

  /** Runs until the condition holds and returns the elapsed time, or null after `maxMs`. */
  until(condition: () => boolean, maxMs: number, everyMs = 50): number | null {
    const start = this.now
    while (!condition()) {
      if (this.now - start >= maxMs) return null
      this.run(everyMs)
    }
    return this.now - start
  }

  /** True if all running nodes are in one cluster and see exactly each other. */
  get whole(): boolean {
    const up = this.hosts.filter((host) => host.up)
    const ids = new Set(up.map((host) => host.underlay.cluster?.id ?? `none of ${host.id}`))
    return ids.size === 1 && up.every((host) => host.seesAll)
  }

  /** Cuts one direction between two nodes. */
  cut(from: SimHost, to: SimHost): void {
    this.#cuts.add(`${from.index}>${to.index}`)
    this.applyCuts()
  }

  partition(left: readonly SimHost[], right: readonly SimHost[]): void {
    for (const a of left) {
      for (const b of right) {
        this.#cuts.add(`${a.index}>${b.index}`)
        this.#cuts.add(`${b.index}>${a.index}`)
      }
    }
    this.applyCuts()
  }

  heal(): void {
    this.#cuts.clear()
    this.applyCuts()
  }

  isOpen(from: SimHost, to: SimHost): boolean {
    return !this.#cuts.has(`${from.index}>${to.index}`)
  }

  applyCuts(): void {
    const { network } = this.world
    network.heal()
    for (const cut of this.#cuts) {
      const [from, to] = cut.split('>').map((index) => this.hosts[Number(index)]!)
      network.cut(from!.address, to!.address)
    }
  }

  hostAt(address: Address): SimHost | undefined {
    return this.hosts.find((host) => host.up && host.address === address)
  }
}

/** Number of datagrams that a socket buffers while its process is stalled. */
const SOCKET_QUEUE_MAX = 256

/** The production loop, with access to its state machine so that tests can inspect it and inject inputs. */
class InspectableLoop extends UnderlayLoop {
  override get core(): Underlay | null {
    return super.core
  }

  override step(input: Input): void {
    super.step(input)
  }
}

export class SimHost {
  readonly cluster: SimCluster
  readonly index: number
  id: NodeId
  address: Address
  up = false
  /** Wiped together with the id by {@link wipe}. */
  disk: Persistent = { incarnation: 0, cluster: null, peers: [] }
  userData = false
  hasQuorum = true
  metadata = new Map<string, string>()
  underlay!: Underlay
  events: { atMs: number; event: UnderlayEvent }[] = []
  loop!: InspectableLoop
  /** When the current process started. */
  upSinceMs = 0
  /** If false, the test must reply to `dissolve` events itself. */
  answersDissolve = true
  #generation = 0
  #handlers!: TransportHandlers
  /** Timers that became due during a stall. */
  #overdue = new Set<() => void>()
  #stalledUntilMs = 0
  #queue: (() => void)[] = []
  #requests = new Map<number, (bytes: Uint8Array | null) => void>()
  #request = 0

  constructor(cluster: SimCluster, index: number) {
    this.cluster = cluster
    this.index = index
    const { idLength } = cluster.options
    this.id = (idLength === undefined ? `h${index}` : `h${index}-`.padEnd(idLength, '0')) as NodeId
    this.address = addressOf(index)
  }

  start(): void {
    const { world, options } = this.cluster
    this.up = true
    this.#generation++
    this.upSinceMs = this.cluster.now
    this.#queue = []
    this.#stalledUntilMs = 0
    this.#requests.clear()
    this.#overdue.clear()
    const clusterName = options.clusterName?.(this.index) ?? 'test'
    const clock = this.clock()
    const seeds = () => this.#seeds().map((index) => this.cluster.hosts[index]?.address ?? addressOf(index))
    const save = ({ incarnation, cluster, peers }: Persistent) => {
      this.disk = { incarnation, cluster, peers }
    }
    const loop = new InspectableLoop(
      {
        clusterName,
        hostId: this.id,
        seeds: seeds(),
        expect: options.expect ?? 0,
        profile: options.profile?.(this.index),
        userData: this.userData,
        facts: () => ({ hasQuorum: this.hasQuorum, hasOtherNodes: this.loop.members().length > 0 }),
        statePath: this.id,
        // This simulation runs synchronously, so the reply to a `dissolve` event is injected instead: see below.
        dissolve: () => new Promise(() => {}),
        // Tests look for the `duplicate-id` event.
        fatal: () => {},
        log: silentLogger,
        clock,
        random: world.random,
        swim: options.swim ?? {},
      },
      { writeNow: save, writeInBackground: save, settled: async () => {} },
    )
    this.loop = loop
    loop.on((event) => {
      this.events.push({ atMs: this.cluster.now, event })
      if (event.type === 'dissolve' && this.answersDissolve) {
        clock.after(10, () => loop.step({ type: 'dissolved', done: true }))
      }
    })
    loop.nextIncarnation({ clusterName, left: false, ...this.disk })
    loop.run(
      {
        address: this.address,
        ephemeralPort: options.ephemeralPorts ?? false,
        exposed: options.exposed,
        metadata: this.metadata,
        connect: (handlers) => this.#connect(handlers),
        lookup: (done) => clock.after(2, () => done({ seeds: seeds(), missing: [], own: null })),
        freshClusterId: () => `c${this.index}-${world.random.below(1e9)}` as ClusterId,
      },
      () => {
        this.underlay = loop.core!
      },
    )
  }

  /** Returns a clock for the current process. Its timers wait during a stall, and never fire after a crash. */
  clock(): Clock {
    const { clock } = this.cluster.world
    const generation = this.#generation
    return {
      now: () => clock.now(),
      monotonic: () => this.cluster.now,
      after: (ms, callback) => {
        const fire = () => callback()
        const cancel = clock.after(ms, () => {
          if (generation !== this.#generation) return
          if (this.stalled) this.#overdue.add(fire)
          else fire()
        })
        return () => {
          cancel()
          this.#overdue.delete(fire)
        }
      },
    }
  }

  /** Kills the process. Its machine then resets incoming connections. */
  crash(): void {
    this.up = false
    this.#generation++
    this.cluster.world.network.detach(this.address)
  }

  /** Empties the node's disk, so that it starts with a new id. */
  wipe(): void {
    this.disk = { incarnation: 0, cluster: null, peers: [] }
    this.id = `${this.id}x` as NodeId
  }

  /** Changes the node's address from its next start. */
  move(): void {
    this.#moves++
    this.address = addressOf(this.index + 1_024 * this.#moves)
    this.cluster.applyCuts()
  }
  #moves = 0

  /** Stalls the event loop. Packets are buffered, and timers fire late. */
  stall(ms: number): void {
    this.#stalledUntilMs = Math.max(this.#stalledUntilMs, this.cluster.now + ms)
    const generation = this.#generation
    this.cluster.world.clock.after(ms, () => {
      if (generation === this.#generation && !this.stalled) this.#wake()
    })
  }

  get stalled(): boolean {
    return this.cluster.now < this.#stalledUntilMs
  }

  step(input: Input): void {
    this.loop.step(input)
  }

  sees(other: SimHost): string {
    return this.underlay.member(other.id)?.state ?? 'unknown'
  }

  /**
   * Returns the node's view as text that can be compared. `here` lists the alive or suspect members with their
   * addresses, and `all` adds their states and incarnations.
   */
  view(what: 'here' | 'all'): string {
    const mine = { ...this.underlay.self, state: 'alive', stateIncarnation: this.underlay.self.incarnation }
    const here = this.underlay.members().filter((host) => host.state === 'alive' || host.state === 'suspect')
    return [mine, ...here]
      .map((host) => {
        const { id, generation, address, state, stateIncarnation } = host
        return what === 'here'
          ? `${id} ${generation} ${address}`
          : `${id} ${generation} ${address} ${state} ${stateIncarnation}`
      })
      .sort()
      .join('\n')
  }

  /** True if the node sees exactly the running nodes. */
  get seesAll(): boolean {
    const others = this.cluster.hosts.filter((host) => host.up && host !== this)
    const here = this.underlay.members().filter((host) => host.state === 'alive' || host.state === 'suspect')
    return here.length === others.length && others.every((host) => this.sees(host) === 'alive')
  }

  #seeds(): readonly number[] {
    const { seeds } = this.cluster.options
    if (seeds !== undefined) return seeds(this.index)
    return this.index === 0 ? [] : [0]
  }

  #arrives(input: () => void): void {
    if (!this.stalled) input()
    else if (this.#queue.length < SOCKET_QUEUE_MAX) this.#queue.push(input)
  }

  /** Resumes after a stall in Node's order: timers first, then buffered packets. */
  #wake(): void {
    for (const fire of this.#overdue) {
      this.#overdue.delete(fire)
      fire()
    }
    const queue = this.#queue
    this.#queue = []
    for (const input of queue) input()
  }

  #connect(handlers: TransportHandlers): GossipTransport {
    const { network } = this.cluster.world
    this.#handlers = handlers
    network.attach(this.address, (from, bytes) => {
      this.#arrives(() => handlers.datagram(from as Address, bytes as Uint8Array))
    })
    return {
      send: ({ to, bytes }) => network.send(this.address, to, bytes),
      exchange: (exchange) => this.#exchange(exchange),
      answer: ({ request, bytes }) => {
        this.#requests.get(request)?.(bytes)
        this.#requests.delete(request)
      },
      close: async () => {},
    }
  }

  /**
   * Models a TCP exchange. Packet loss delays it: by a second during the handshake, and by 200 ms or more afterwards.
   */
  #exchange(exchange: Exchange): void {
    const { world } = this.cluster
    const generation = this.#generation
    let over = false
    const finish = (bytes: Uint8Array | null) => {
      if (over || generation !== this.#generation || !exchange.answered) return
      over = true
      this.#arrives(() => this.#handlers.exchanged(exchange.exchange, bytes))
    }
    world.clock.after(exchange.timeoutMs, () => finish(null))
    world.clock.after(this.#wayMs(1_000) + this.#wayMs(1_000) + this.#wayMs(200), () => {
      const target = this.cluster.hostAt(exchange.to)
      if (over || generation !== this.#generation) return
      const machine = this.cluster.hosts.find((host) => host.address === exchange.to)
      if (machine !== undefined && !this.#reaches(machine)) return
      if (target === undefined) return finish(null)
      target.#serve(this.address, exchange.bytes, (bytes) => {
        world.clock.after(this.#wayMs(200), () => {
          if (this.#reaches(target)) finish(bytes)
        })
      })
    })
  }

  #serve(from: Address, bytes: Uint8Array, answer: (bytes: Uint8Array | null) => void): void {
    const request = ++this.#request
    this.#arrives(() => {
      this.#requests.set(request, answer)
      this.#handlers.request(request, bytes, from)
    })
  }

  #reaches(other: SimHost): boolean {
    return this.cluster.isOpen(this, other) && this.cluster.isOpen(other, this)
  }

  #wayMs(timeoutMs: number): number {
    const { random, network } = this.cluster.world
    const { delayMsMin, delayMsMax, lossPercent } = network.options
    let ms = delayMsMin + random.float() * (delayMsMax - delayMsMin)
    for (let retry = timeoutMs; random.float() * 100 < lossPercent && retry < 60_000; retry *= 2) ms += retry
    return ms
  }
}

export function addressOf(index: number): Address {
  return `10.0.${index >> 8}.${index & 255}:7946` as Address
}
