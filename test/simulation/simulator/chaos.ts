import { silentLogger } from '../../../src/base/logging.ts'
import type { RangeClient } from '../../../src/kv/client/client.ts'
import { RoutedClient } from '../../../src/kv/client/routed-client.ts'
import type { RangeTransport } from '../../../src/kv/client/transport.ts'
import type { Coprocessor, RangeDescriptor, RangeObserver } from '../../../src/kv/range/coprocessor.ts'
import { Store } from '../../../src/kv/store/store.ts'
import { CHAOS_RATES, type ChaosRates, ChaosTransport } from './chaos-transport.ts'
import type { SimulatedEngine } from './simulated-engine.ts'
import { DeterminismCheck } from './witness.ts'
import { World } from './world.ts'

export interface ChaosOptions<Command, Response, Query, Answer, Effect> {
  seed: number
  /**
   * The service's coprocessor, or a factory for it. With a factory, a new instance is created after each crash, and a
   * second instance checks that the result depends only on the entry and the stored state.
   */
  coprocessor:
    | Coprocessor<Command, Response, Query, Answer, Effect>
    | (() => Coprocessor<Command, Response, Query, Answer, Effect>)
  /**
   * Called at the start and after each crash. It may return the same observer, which has been told that every range
   * closed.
   */
  makeObserver: () => RangeObserver<Effect>
  /** The initial split keys. At least two are required, for three ranges. */
  splits: readonly Uint8Array[]
  commandBytes?: (command: Command) => number
  rates?: Partial<ChaosRates>
  /**
   * Mean simulated time between crashes. `splitMs` and `hangMs` are the same for splits and disk hangs. 0 disables the
   * fault.
   */
  crashMs?: number
  splitMs?: number
  hangMs?: number
  /** Maximum number of splits. Default 5. */
  splitsMax?: number
  /** Chooses a split key, or returns null to skip the split. Default: the routing key of an earlier command. */
  splitKey?: (world: World) => Uint8Array | null
  /** Deadline of calls. Default 60,000, so that faults delay calls without failing them. */
  deadlineMs?: number
  /** A world to share with other components. Default: a new one. */
  world?: World
}

/**
 * Runs one service on the real client, store, range and engine code while injecting faults: delayed, refused, lost and
 * repeated batches, splits, and store crashes that lose unsynced writes.
 */
export class ChaosWorld<Command, Response, Query, Answer, Effect> {
  readonly world: World
  readonly client: RangeClient<Command, Response, Query, Answer>
  readonly transport: ChaosTransport<Command, Response, Query, Answer>
  /** Number of crashes so far. `splits` counts the splits. */
  crashes = 0
  splits = 0
  readonly #options: ChaosOptions<Command, Response, Query, Answer, Effect>
  readonly #process: ReturnType<World['process']>
  #running: {
    store: Store
    engine: SimulatedEngine
    observer: RangeObserver<Effect>
    transport: RangeTransport<Command, Response, Query, Answer>
  } | null = null
  #gossipedRanges: readonly RangeDescriptor[] = []
  #keys: Uint8Array[] = []
  #calm = false

  constructor(options: ChaosOptions<Command, Response, Query, Answer, Effect>) {
    if (options.splits.length < 2) throw new Error('Chaos needs three ranges at least: give two keys to split at')
    this.#options = options
    this.world = options.world ?? new World({ seed: options.seed })
    this.#process = this.world.process('store')
    this.transport = new ChaosTransport(
      this.world,
      {
        transport: () => this.#running?.transport ?? null,
        gossipedRanges: () => this.#running?.transport.knownRanges() ?? this.#gossipedRanges,
        sawKey: (key) => this.#sawKey(key),
      },
      { ...CHAOS_RATES, ...options.rates },
    )
    this.start()
    this.client = new RoutedClient({
      service: this.#gossipedRanges[0]!.service,
      transport: this.transport,
      incarnation: `client-${options.seed}`,
      clock: this.world.clock,
      random: this.world.random,
      log: { ...silentLogger, error: (fields, message) => this.world.fail(Object.assign(new Error(message), fields)) },
      commandBytes: options.commandBytes,
      limits: { deadlineMs: options.deadlineMs ?? 60_000 },
    })
    this.#every(options.crashMs ?? 2_000, () => this.#crashAndRestart())
    this.#every(options.splitMs ?? 1_500, () => this.#splitSomewhere())
    this.#every(options.hangMs ?? 3_000, () => this.#hang())
  }

  /** The current store, or null while it is down. */
  get store(): Store | null {
    return this.#running?.store ?? null
  }

  get engine(): SimulatedEngine | null {
    return this.#running?.engine ?? null
  }

  /** Stops injecting faults, and restarts the store if it is down. */
  calm(): void {
    this.#calm = true
    this.transport.rates = {
      ...this.transport.rates,
      delay: 0,
      refuse: 0,
      loseRequest: 0,
      loseAnswer: 0,
      doubt: 0,
      repeat: 0,
    }
    if (this.#running === null) this.start()
    this.#running!.engine.resume()
  }

  /** Crashes the store's process. Batches in flight may or may not have reached the disk. */
  crash(): void {
    if (this.#running === null) return
    this.crashes++
    const { store, observer } = this.#running
    this.#gossipedRanges = this.#running.transport.knownRanges()
    this.#running = null
    store.abandon()
    this.#process.crash()
    for (const range of this.#gossipedRanges) observer.closed(range)
  }

  /** Starts the store's process from its disk. */
  start(): void {
    if (this.#running !== null) return
    const { coprocessor, makeObserver, splits } = this.#options
    this.#process.restart()
    const engine = this.#process.disk('db')
    const store = new Store({
      engine,
      clock: this.#process.clock(),
      random: this.world.random,
      storeId: 'store',
      log: silentLogger,
      defer: this.#process.defer(),
      decodeAlways: true,
      fatal: (error) => this.world.fail(error),
    })
    const observer = makeObserver()
    const logic = typeof coprocessor === 'function' ? new DeterminismCheck(coprocessor(), coprocessor()) : coprocessor
    const transport = store.open(logic, observer, { splits })
    this.#running = { store, engine, observer, transport }
    this.#gossipedRanges = transport.knownRanges()
  }

  /** Splits at `key` where a range allows it. */
  split(key: Uint8Array): void {
    const service = this.#gossipedRanges[0]!.service
    this.#running?.store.split(service, key).then(
      () => {
        this.splits++
      },
      // Ignore a split that fails because the key starts a range or the store has crashed.
      () => {},
    )
  }

  /** Returns the store's health problems, such as halted ranges. Empty if it is healthy. */
  health(): string[] {
    return (this.#running?.store.health() ?? []).map(({ part, message }) => `${part}: ${message}`)
  }

  #sawKey(key: Uint8Array): void {
    if (this.#keys.length < 64) this.#keys.push(key)
    else this.#keys[this.world.random.below(64)] = key
  }

  #every(meanMs: number, work: () => void): void {
    if (meanMs === 0) return
    this.world.clock.after(this.world.random.float() * meanMs * 2, () => {
      if (this.#calm) return
      work()
      this.#every(meanMs, work)
    })
  }

  #crashAndRestart(): void {
    this.crash()
    this.world.clock.after(this.world.random.float() * 300, () => this.start())
  }

  #splitSomewhere(): void {
    const { splitKey, splitsMax = 5 } = this.#options
    if (this.splits >= splitsMax) return
    const key = splitKey === undefined ? this.#keys[this.world.random.below(this.#keys.length)] : splitKey(this.world)
    if (key !== undefined && key !== null) this.split(key)
  }

  #hang(): void {
    const engine = this.#running?.engine
    if (engine === undefined) return
    engine.hang()
    this.world.clock.after(this.world.random.float() * 1_500, () => engine.resume())
  }
}

/** See {@link ChaosWorld}. */
export function chaosWorld<Command, Response, Query, Answer, Effect>(
  options: ChaosOptions<Command, Response, Query, Answer, Effect>,
): ChaosWorld<Command, Response, Query, Answer, Effect> {
  return new ChaosWorld(options)
}
