import { Fifo } from '../../base/collections/fifo.ts'
import type { Clock } from '../../base/time/clock.ts'
import { CallerMemory } from '../../rpc/access/caller-memory.ts'
import { FairPool, tenantHolder } from '../../rpc/access/fair-pool.ts'
import { RequestRefused } from './responses.ts'

/** Estimated memory for the output that a reader's socket buffers. */
const READER_BYTES = 64 * 1024
/** Maximum concurrent reads of a tenant from the store. Each returns its own copy of a payload of unknown size. */
const READS_MAX = 16
/** A read that has waited longer for its turn is refused, so that no backlog builds up behind an unavailable range. */
const READ_WAIT_MS = 10_000

/** A request that is being sent a payload. */
export interface Reader {
  /** Closes its connection. */
  abort(): void
  onRelease(callback: () => void): void
}

interface SharedPayload {
  readonly bytes: Uint8Array
  readonly release: () => void
  readonly readers: Set<Reader>
}

/** Bounds the memory for retained messages that clients read. Its limit is separate from that of publishes. */
export class Downloads {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #pool: FairPool
  readonly #memory: CallerMemory
  readonly #payloads = new Map<string, SharedPayload>()
  /** A connection has one request at a time, so the connection limit bounds `waiting`. */
  readonly #reads = new Map<string, { count: number; waiting: Fifo<() => void> }>()

  constructor(bytesMax: number, clock: Pick<Clock, 'monotonic'>, memory = new CallerMemory()) {
    this.#memory = memory
    this.#clock = clock
    this.#pool = new FairPool({ capacity: bytesMax, reserve: 0, preemptible: true, refusal: 'Too many downloads' })
  }

  /** Runs a read from the store when it is the caller's turn. */
  async read<Result>(tenant: string, read: () => Promise<Result>): Promise<Result> {
    const reads = this.#reads.getOrInsertComputed(tenant, () => ({ count: 0, waiting: new Fifo<() => void>() }))
    const deadlineMs = this.#clock.monotonic() + READ_WAIT_MS
    if (++reads.count > READS_MAX) await new Promise<void>((resolve) => reads.waiting.push(resolve))
    try {
      if (this.#clock.monotonic() > deadlineMs) throw new RequestRefused(503, 'Too many reads are pending: retry later')
      return await read()
    } finally {
      if (--reads.count === 0) this.#reads.delete(tenant)
      reads.waiting.shift()?.()
    }
  }

  /** Returns the tenant's one copy of the payload with this entity tag, and keeps it for the reader. Throws 503. */
  hold(tenant: string, tag: string, bytes: Uint8Array, reader: Reader): Uint8Array {
    const key = tag + tenant
    const payload = this.#payloads.get(key) ?? this.#add(tenant, key, bytes)
    payload.readers.add(reader)
    reader.onRelease(() => {
      payload.readers.delete(reader)
      if (payload.readers.size > 0) return
      payload.release()
      if (this.#payloads.get(key) === payload) this.#payloads.delete(key)
    })
    reader.onRelease(this.#take(tenant, Math.min(bytes.length, READER_BYTES), () => reader.abort()))
    return payload.bytes
  }

  #add(tenant: string, key: string, bytes: Uint8Array): SharedPayload {
    // The pool evicts the newest shares first, so it has aborted all readers before it reaches their payload.
    const release = this.#take(tenant, bytes.length, () => void this.#payloads.delete(key))
    const payload = { bytes, release, readers: new Set<Reader>() }
    this.#payloads.set(key, payload)
    return payload
  }

  /** Returns a function that releases the bytes. */
  #take(tenant: string, bytes: number, evict: () => void): () => void {
    const holder = tenantHolder(tenant)
    const share = this.#pool.tryTake(holder, bytes, evict)
    const charge = this.#memory.open(holder, evict)
    if (share === null || !charge.tryAdd(bytes)) {
      share?.release()
      throw new RequestRefused(503, 'The memory for downloads is full: retry later')
    }
    return () => {
      share.release()
      charge.release()
    }
  }
}
