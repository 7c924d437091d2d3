import type { ClientAuth } from '../../../src/auth/index.ts'
import type { Batch, Engine } from '../../../src/kv/engine/engine.ts'
import type { RangeLayer } from '../../../src/node/data-plane.ts'
import type { SimulatedProcess, World } from '../simulator/world.ts'
import { splitPackets } from './packets.ts'

/**
 * The CPU time of each unit of work, in ms. These are estimates. Their sum is calibrated against real processes, where
 * the arrival of a device costs about 1 ms on one node and 2.6 ms on three.
 */
const CPU_MS = {
  /** Accepting a connection, and closing it. */
  accept: 0.05,
  close: 0.04,
  /** Authenticating a CONNECT and setting up its session. A connection that is refused earlier does not cost this. */
  login: 0.15,
  /** A read from or write to a client's socket. */
  socketCall: 0.015,
  /** Handling a packet from a client. */
  packet: 0.02,
  /** Sending or receiving a packet on a link between nodes, and each KiB of it. */
  frame: 0.03,
  frameKib: 0.005,
  /** Encoding a command, for the leader or for the log. */
  propose: 0.02,
  /** Applying a command, on each replica. */
  apply: 0.04,
  query: 0.03,
  /** Passing a write batch to the storage thread, and each key in it. */
  batch: 0.03,
  key: 0.003,
} as const

/** The default length of a listener's accept queue. */
const BACKLOG = 4_096
/** The first SYN retransmission timeout. It doubles with each retry. */
const SYN_MS = 1_000

export type Work = keyof typeof CPU_MS

/** The work whose cost all devices in a batch share, so that it does not grow with the fleet. */
const SHARED: ReadonlySet<Work> = new Set(['frame', 'batch'])

export interface Costs {
  /** Multiplies the CPU costs that grow with the fleet, so that each simulated device stands for this many real ones. */
  slowdown: number
  /** The time that the disk takes for a sync, and for each KiB written, in ms. */
  syncMs: number
  diskKibMs: number
}

/** The costs if each device stands for `slowdown` real ones, on a disk that writes 100 MiB/s. With 0, the CPU is free. */
export function slowedBy(slowdown: number): Costs {
  return { slowdown, syncMs: 2, diskKibMs: 0.01 * slowdown }
}

/** Charges the work of one machine to its core and its disk. The production code is wrapped, not changed. */
export class Budget {
  /** The units of work done so far, by kind. */
  readonly units = Object.fromEntries(Object.keys(CPU_MS).map((work) => [work, 0])) as Record<Work, number>
  /** The number of write batches so far that were synced. */
  syncs = 0
  /** A test may change the costs at any time. */
  readonly costs: Costs
  readonly #world: World
  readonly #process: SimulatedProcess

  constructor(world: World, process: SimulatedProcess, costs: Costs) {
    this.#world = world
    this.#process = process
    this.costs = { ...costs }
  }

  charge(work: Work, count = 1): void {
    this.units[work] += count
    const { slowdown } = this.costs
    this.#process.loop!.spend(CPU_MS[work] * count * (SHARED.has(work) ? Math.min(1, slowdown) : slowdown))
  }

  /**
   * Calls `accept` when a new connection has passed the kernel's accept queue, which is scaled like the fleet. While the
   * queue is full, the client retransmits its SYN for as long as `isWanted` returns true.
   */
  connect(accept: () => void, isWanted: () => boolean): void {
    const enqueue = this.#process.guard(() => {
      this.charge('accept')
      accept()
    }, 'accept')
    const syn = (againMs: number) => {
      if (!isWanted()) return
      if (this.#process.loop!.waiting('accept') * this.costs.slowdown < BACKLOG) enqueue()
      else this.#world.clock.after(againMs, () => syn(againMs * 2))
    }
    syn(SYN_MS)
  }

  chargeRead(bytes: Buffer): void {
    this.charge('socketCall')
    this.charge('packet', splitPackets(bytes).packets.length)
  }

  chargeFrame(bytes: Buffer): void {
    this.charge('frame')
    this.charge('frameKib', bytes.length / 1_024)
  }

  wire<Wire extends { write(bytes: Buffer): void }>(wire: Wire): Wire {
    const write = (bytes: Buffer) => {
      this.chargeFrame(bytes)
      wire.write(bytes)
    }
    return { ...wire, write }
  }

  chargeLogins(auth: ClientAuth): void {
    const authenticate = auth.authenticate.bind(auth)
    auth.authenticate = (...args) => {
      this.charge('login')
      return authenticate(...args)
    }
  }

  /** Charges for the commands and queries of each service. */
  ranges(ranges: RangeLayer): RangeLayer {
    return overriding(ranges, {
      serve: (coprocessor, ...rest) => {
        const charged = overriding(coprocessor, {
          encode: (commands) => {
            this.charge('propose', commands.length)
            return coprocessor.encode(commands)
          },
          mutate: (commands, reader, context) => {
            this.charge('apply', commands.length)
            return coprocessor.mutate(commands, reader, context)
          },
          query: (query, reader, context) => {
            this.charge('query')
            return coprocessor.query(query, reader, context)
          },
        })
        return ranges.serve(charged, ...rest)
      },
    })
  }

  /** The disk writes one batch at a time, beside the core. Each completion waits for the event loop. */
  engine(engine: Engine): Engine {
    let freeAtMs = 0
    return overriding(engine, {
      write: (batch) => {
        this.charge('batch')
        this.charge('key', batch.writes.length)
        if (batch.sync) this.syncs++
        const { syncMs, diskKibMs } = this.costs
        const startMs = Math.max(freeAtMs, this.#process.loop!.nowMs())
        freeAtMs = startMs + (batch.sync ? syncMs : 0) + (bytesOf(batch) / 1_024) * diskKibMs
        return new Promise((resolve, reject) => {
          const [written, failed] = [this.#process.guard(() => resolve()), this.#process.guard(reject)]
          this.#world.at(freeAtMs, () => void engine.write(batch).then(written, failed))
        })
      },
    })
  }
}

function bytesOf({ writes }: Batch): number {
  let bytes = 0
  for (const { write } of writes) {
    if (write.type !== 'deleteRange') bytes += write.key.length + (write.type === 'put' ? write.value.length : 0)
  }
  return bytes
}

/** Returns a view of `target` in which some methods are replaced. `target` may be shared, so it is not modified. */
function overriding<Target extends object>(target: Target, methods: Partial<NoInfer<Target>>): Target {
  const bound = new Map<PropertyKey, unknown>(Object.entries(methods))
  return new Proxy(target, {
    get: (_, name) => {
      const value = bound.get(name) ?? Reflect.get(target, name)
      if (typeof value !== 'function' || bound.has(name)) return value
      bound.set(name, value.bind(target))
      return bound.get(name)
    },
  })
}
