import { BrokerError } from '../../base/errors.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { type Evict, FairPool, type Holder, type Share } from './fair-pool.ts'
import { UnauthenticatedConnections } from './unauthenticated-connections.ts'

const MIB = 1024 * 1024
const REFUSAL = "This node's memory for API calls and HTTP devices is in use: retry later"
/** One request may always need this much. It fits a message of the largest packet size as JSON. */
const REQUEST_BYTES_LEAST = 64 * MIB

/**
 * The memory that the callers of the HTTP API and gRPC, and devices over HTTP, can make this process hold. It is half of
 * the budget for clients. A quarter of it is for unauthenticated input, and a {@link FairPool} divides the rest.
 * src/api/README.md lists what is charged.
 */
export class CallerMemory implements MetricSource {
  bytesMax = 0
  readonly #sizes = { capacity: 0, reserve: 0, weightMax: 0, limitsOperators: true, refusal: REFUSAL }
  readonly #pool = new FairPool(this.#sizes)
  readonly #limits: ChargeLimits = { countedMax: 0, bytesMax: 0 }
  readonly #unauthenticated = new UnauthenticatedConnections(0)
  #nextId = 0

  /** @param heldBytesMax the process's budget for clients. By default, there is practically no limit. */
  constructor(heldBytesMax = 2 ** 40) {
    this.setBudget(heldBytesMax)
  }

  /** A smaller budget applies to further charges. */
  setBudget(heldBytesMax: number): void {
    this.bytesMax = heldBytesMax / 2
    const capacity = Math.floor(this.bytesMax * 0.75)
    this.#sizes.capacity = capacity
    this.#sizes.reserve = capacity / 8
    this.#sizes.weightMax = Math.ceil(capacity / 4)
    this.#limits.countedMax = Math.ceil(capacity / 2)
    this.#limits.bytesMax = Math.max(REQUEST_BYTES_LEAST, 4 * this.bytesMax)
    this.#unauthenticated.max = this.bytesMax - capacity
  }

  /** The bytes that are charged. They never exceed {@link bytesMax}. */
  get heldBytes(): number {
    return this.#pool.used + this.#unauthenticated.used
  }

  /** Opens a charge of 0 bytes. Without `evict`, it cannot be evicted. */
  open(holder: Holder, evict: Evict | null = null): Charge {
    return new Charge(this.#pool, this.#limits, holder, evict)
  }

  /**
   * Opens a charge for a buffer that grows without a request, as that of a trace does. A caller's buffers are a holder of
   * their own, so that they cannot keep it from sending the request that ends them.
   */
  openBuffer({ key, isOperator }: Holder, evict: Evict): Charge {
    return this.open({ key: `${key}\0buffers`, isOperator }, evict)
  }

  /** Opens a charge of `bytes`, or throws OVERLOADED. */
  take(holder: Holder, bytes: number, evict: Evict | null = null): Charge {
    const charge = this.open(holder, evict)
    charge.add(bytes)
    return charge
  }

  /**
   * Returns a function that sets the bytes that a connection or stream holds for an unknown caller. It must be called
   * with 0 at the end. When their part is used up, the oldest one of the address that holds most is destroyed.
   */
  unauthenticated(address: string, connection: { destroy(): unknown }): (bytes: number) => void {
    const key = `${address}:${this.#nextId++}`
    return (bytes) => {
      if (bytes > 0) this.#unauthenticated.add(key, connection, bytes)
      else this.#unauthenticated.remove(key)
    }
  }

  collect(sink: MetricSink): void {
    const help = 'Bytes held for callers of the HTTP API and gRPC, and for devices over HTTP.'
    sink.gauge('flockmq_api_held_bytes', help, this.heldBytes)
  }
}

interface ChargeLimits {
  /** A larger charge counts as this much, which is half of the pool. The largest requests thus run one at a time. */
  countedMax: number
  /** A larger charge is always refused. */
  bytesMax: number
}

/** The bytes that one connection, request or stream holds. */
export class Charge {
  readonly #pool: FairPool
  readonly #limits: ChargeLimits
  readonly #holder: Holder
  readonly #evict: Evict | null
  #share: Share | null = null
  #bytes = 0
  #pins = 0
  #isReleased = false

  constructor(pool: FairPool, limits: ChargeLimits, holder: Holder, evict: Evict | null) {
    this.#pool = pool
    this.#limits = limits
    this.#holder = holder
    this.#evict =
      evict &&
      ((error) => {
        this.release()
        evict(error)
      })
  }

  /** Adds bytes, or subtracts them if negative. Throws OVERLOADED, or INVALID_ARGUMENT if a retry cannot help. */
  add(bytes: number): void {
    if (this.tryAdd(bytes)) return
    const { bytesMax } = this.#limits
    if (this.#bytes + bytes <= bytesMax) throw new BrokerError('OVERLOADED', REFUSAL)
    const limit = `${Math.floor(bytesMax / MIB)} MiB`
    throw new BrokerError('INVALID_ARGUMENT', `The request needs more than ${limit} of this node's memory: split it`)
  }

  /** Like {@link add}, but returns false if the bytes are refused. */
  tryAdd(bytes: number): boolean {
    if (this.#isReleased) return bytes <= 0
    const total = this.#bytes + bytes
    if (total > this.#limits.bytesMax) return false
    const counted = Math.min(total, this.#limits.countedMax)
    if (counted <= 0) {
      this.#share?.release()
      this.#share = null
    } else if (this.#share === null) {
      this.#share = this.#pool.tryTake(this.#holder, counted, this.#evict)
      if (this.#share === null) return false
      if (this.#pins > 0) this.#share.pin()
    } else if (!this.#share.tryResize(counted)) return false
    this.#bytes = total
    return true
  }

  /** Protects the charge from eviction, because its work can no longer be ended. */
  pin(): void {
    this.#pins++
    this.#share?.pin()
  }

  /** Undoes one call of {@link pin}. */
  unpin(): void {
    if (--this.#pins === 0) this.#share?.unpin()
  }

  /** Returns all bytes. The charge then refuses further ones. */
  release(): void {
    this.#isReleased = true
    this.#share?.release()
  }
}
