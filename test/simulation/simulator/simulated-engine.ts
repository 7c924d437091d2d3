import { assert } from '../../../src/base/assert.ts'
import { BrokerError } from '../../../src/base/errors.ts'
import type { Clock, Random } from '../../../src/base/time/clock.ts'
import type { Batch, Bounds, Cursor, Engine, EngineStats, Family, Write } from '../../../src/kv/engine/engine.ts'
import { type Image, MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'

export interface SimulatedOptions {
  clock: Clock
  random: Random
  /** The maximum simulated latency of a write batch, in ms. Each batch takes a random fraction of it. Default 5. */
  writeMsMax?: number
}

export interface CrashOptions {
  /** How many of the unsynced write batches survive the simulated crash. Default 0. */
  survivors?: number
  /**
   * Simulates a damaged write-ahead log: the crash also loses this many of the most recent write batches that were
   * already synced. Default 0, at most 8.
   */
  tornDurable?: number
}

interface Pending {
  batch: Batch
  resolve: () => void
  reject: (error: Error) => void
}

/**
 * A simulated disk for fault injection: a memory engine whose writes take time, and whose unsynced batches are lost in
 * a {@link crash}.
 *
 * Batches become readable and resolve one at a time, in order. Only a synced batch is durable by then. A half-written
 * batch is lost entirely, as a real write-ahead log would reject it by its checksum.
 */
export class SimulatedEngine implements Engine {
  readonly persistent = true
  readonly #options: SimulatedOptions
  readonly #memory: MemoryEngine
  readonly #queue: Pending[] = []
  /** Batches that are readable but not yet durable. */
  #unsynced: Batch[] = []
  /** Copies of the simulated disk's data after each of the most recent durable write batches, oldest first. */
  readonly #images: Image[]
  #durable: number
  #syncs = 0
  #writing: (() => void) | null = null
  #state: 'open' | 'hung' | 'failed' | 'closed' | 'crashed' = 'open'
  #failNext: Error | null = null
  #drained: (() => void)[] = []

  constructor(options: SimulatedOptions, from?: { image: Image; durable: number }) {
    this.#options = options
    this.#memory = new MemoryEngine(from?.image)
    this.#images = [this.#memory.image()]
    this.#durable = from?.durable ?? 0
  }

  get(family: Family, key: Uint8Array): Uint8Array | undefined {
    assert(this.#state !== 'crashed', 'A crashed engine was read')
    return this.#memory.get(family, key)
  }

  cursor(family: Family, bounds: Bounds): Cursor {
    assert(this.#state !== 'crashed', 'A crashed engine was read')
    return this.#memory.cursor(family, bounds)
  }

  write(batch: Batch): Promise<void> {
    if (this.#state === 'closed')
      return Promise.reject(new BrokerError('CLOSED', 'Cannot write: the storage engine is closed'))
    if (this.#state === 'failed')
      return Promise.reject(new BrokerError('STORAGE_FAILED', 'Cannot write: the disk failed'))
    return new Promise((resolve, reject) => {
      // The simulated process has crashed, so the promise of its write never settles.
      if (this.#state === 'crashed') return
      this.#queue.push({ batch, resolve, reject })
      this.#pump()
    })
  }

  durable(): number {
    return this.#durable
  }

  stats(): EngineStats {
    return { ...this.#memory.stats(), syncs: this.#syncs }
  }

  bytes(family: Family): number {
    return this.#memory.bytes(family)
  }

  async close(): Promise<void> {
    if (this.#state === 'hung') this.resume()
    if (this.#queue.length > 0) await new Promise<void>((resolve) => this.#drained.push(resolve))
    if (this.#state !== 'crashed') this.#state = 'closed'
  }

  /** Makes the next write batch fail, after which the simulated engine rejects all writes. */
  failNext(error: Error = new BrokerError('STORAGE_FAILED', 'The disk failed')): void {
    this.#failNext = error
  }

  /** Changes the stored data without a write batch, as a faulty disk does. The change survives a crash. */
  corrupt(family: Family, write: Write): void {
    const batch = { writes: [{ family, write }], sync: true }
    const durable = new MemoryEngine(this.#images.pop())
    for (const copy of [this.#memory, durable]) copy.apply(batch)
    this.#images.push(durable.image())
  }

  /** Simulates a hung disk: no write batch completes until {@link resume} is called. */
  hang(): void {
    if (this.#state !== 'open') return
    this.#state = 'hung'
    this.#writing?.()
    this.#writing = null
  }

  resume(): void {
    if (this.#state !== 'hung') return
    this.#state = 'open'
    this.#pump()
  }

  /** The number of unsynced write batches that a crash could lose now. */
  get undurable(): number {
    return this.#unsynced.length + this.#queue.length
  }

  /** Simulates a crash. Returns a new engine that has opened what was left on the disk. */
  crash(options: CrashOptions = {}): SimulatedEngine {
    const { survivors = 0, tornDurable = 0 } = options
    this.#writing?.()
    this.#state = 'crashed'
    const torn = Math.min(tornDurable, this.#images.length - 1)
    const next = new SimulatedEngine(this.#options, {
      image: this.#images[this.#images.length - 1 - torn]!,
      durable: this.#durable - torn,
    })
    if (torn === 0) {
      const undurable = [...this.#unsynced, ...this.#queue.map((pending) => pending.batch)]
      for (const batch of undurable.slice(0, survivors)) {
        next.#memory.apply(batch)
        next.#becomeDurable(1)
      }
    }
    this.#queue.length = 0
    return next
  }

  #pump(): void {
    if (this.#writing !== null || this.#state !== 'open') return
    const head = this.#queue[0]
    if (head === undefined) return
    const { clock, random, writeMsMax = 5 } = this.#options
    this.#writing = clock.after(random.float() * writeMsMax, () => {
      this.#writing = null
      this.#complete(head)
    })
  }

  #complete(head: Pending): void {
    this.#queue.shift()
    if (this.#failNext !== null) {
      this.#fail(head, this.#failNext)
      return
    }
    this.#memory.apply(head.batch)
    this.#unsynced.push(head.batch)
    if (head.batch.sync) {
      this.#syncs++
      this.#becomeDurable(this.#unsynced.length)
      this.#unsynced = []
    }
    head.resolve()
    this.#pump()
    if (this.#queue.length === 0) for (const resolve of this.#drained.splice(0)) resolve()
  }

  #becomeDurable(batches: number): void {
    this.#durable += batches
    this.#images.push(this.#memory.image())
    if (this.#images.length > 9) this.#images.shift()
  }

  #fail(head: Pending, error: Error): void {
    this.#state = 'failed'
    head.reject(error)
    for (const pending of this.#queue.splice(0)) pending.reject(error)
    for (const resolve of this.#drained.splice(0)) resolve()
  }
}
