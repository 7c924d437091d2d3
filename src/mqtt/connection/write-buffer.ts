/**
 * A connection's output, collected over one event loop turn and written with one call.
 *
 * Hot path: one write per message costs 29 times as much as one write per turn, and a new buffer per message causes a
 * garbage collection every few milliseconds (bench: `pairs`, `fan-out`). Bytes are therefore appended to pooled slabs,
 * and a slab returns to the pool if the kernel accepted it synchronously. A large payload is not copied.
 */

import { crossed, thresholds } from '../../domain/thresholds.ts'
import { MemoryAccount } from '../memory/account.ts'
import { MemoryBudget } from '../memory/budget.ts'
import type { TrafficCounters } from '../metrics/traffic-counters.ts'
import type { FlushQueue } from './flush-queue.ts'
import { PayloadWriter, type Piece, type Sink } from './payload-writer.ts'

const LARGE_BYTES = 65536
const COPIES_BYTES = 8192
/**
 * Once this many writes are queued in the transport, small writes are coalesced, because each has about 160 bytes of
 * overhead.
 */
const WRITES_WAITING_MAX = 16
const COALESCED_BYTES_MIN = 512
/** TLS completes a write only in the next turn, so its client counts as stalled after this many turns without progress. */
const STALLED_TURNS = 3
/** While memory is short, payloads are shared from this part of the usual size on, which costs a second write. */
const SHORT_SHARED_PART = 1 / 16

/** A pool of buffers of one size. */
class SlabPool {
  readonly bytes: number
  readonly #countMax: number
  #free: Buffer[] = []

  constructor(bytes: number, countMax: number) {
    this.bytes = bytes
    this.#countMax = countMax
  }

  take(): Buffer {
    return this.#free.pop() ?? Buffer.allocUnsafeSlow(this.bytes)
  }

  give(slab: Buffer): void {
    if (this.#free.length < this.#countMax) this.#free.push(slab)
  }
}

/** In one turn, thousands of connections may each get an acknowledgement or one small message. */
const tiny = new SlabPool(512, 4096)
const small = new SlabPool(4096, 256)
const large = new SlabPool(LARGE_BYTES, 256)

export class WriteBuffer {
  /**
   * The pooled buffer that output is currently appended to. Callers write into the range that {@link reserve} returned.
   */
  buffer: Buffer | null = null
  /** Bytes that the socket had not yet sent to the client, as of the last flush or drain event. */
  unsentBytes = 0
  /** Bytes handed to the transport since the connection was accepted. */
  writtenBytes = 0
  /** QoS 0 messages that the router appended directly. `Outbound` counts all other messages. */
  plainMessages = 0
  /** Bytes appended to this write buffer since the last flush. */
  pendingBytes = 0
  /** The tenant's traffic counters, to which the bytes written to the client are added. */
  traffic: Pick<TrafficCounters, 'wrote'>
  /**
   * Called after this write buffer was flushed or the socket drained. Set only while a sender waits for buffer space.
   */
  onRoom: (() => void) | null = null
  /** The client, while the connection sweep skips it as idle. The next output ends that. */
  idleClient: { idleUntilMs: number } | null = null
  /** Where output is written: the client's transport, or a rate limiter that wraps it. */
  sink: Sink
  /** The account of all that waits to be sent to the client. */
  readonly memory: MemoryAccount
  /** True if the transport copies what it is given. */
  isEncrypted = false
  readonly #queue: FlushQueue
  /** True while this write buffer is waiting in the flush queue. Only the flush queue sets it. */
  queued = false
  /** True once the socket has closed. The session may stay open for longer, until admission control lets it depart. */
  isLost = false
  #length = 0
  /** The pending output that precedes {@link buffer}. */
  #full: Piece[] | null = null
  /** The pending bytes that are shared payloads. */
  #sharedBytes = 0
  #payloads: PayloadWriter | null = null
  /** The unused part of the slabs that the transport still refers to. */
  #slackBytes = 0
  #chargedBytes = 0
  /** For TLS: the bytes that the transport has sent, and the last turn in which it made progress or began a write. */
  #sentBytes = 0
  #progressTurn = 0
  #closed = false
  /** While true, output is buffered and nothing is written to the socket. */
  #suspended = false
  #corks = 0
  /** Number of small writes since the socket's send buffer was last empty. */
  #writesWaiting = 0
  /** True if the last write did not complete synchronously, which is always the case with TLS. */
  #waited = false

  constructor(
    sink: Sink,
    queue: FlushQueue,
    traffic: Pick<TrafficCounters, 'wrote'> = { wrote: () => {} },
    memory = new MemoryAccount(new MemoryBudget(), 'output'),
  ) {
    this.memory = memory
    this.traffic = traffic
    this.sink = sink
    this.#queue = queue
  }

  /** Bytes buffered here and in the transport. The slow-consumer limit applies to this total. */
  get waitingBytes(): number {
    return this.unsentBytes + this.pendingBytes
  }

  /** The size from which subscribers share a payload. Thousands of them can stall together, each with one message. */
  get sharedBytesMin(): number {
    return thresholds.sharedPayloadBytes * (this.memory.budget.isShort ? SHORT_SHARED_PART : 1)
  }

  /** Lowers an output limit to the client's share of the memory. That can cost QoS 0 messages, so it spares tenants that hold little. */
  withinShare(limit: number): number {
    return this.memory.isCrowded ? Math.min(limit, this.memory.shareBytes) : limit
  }

  /**
   * True if `size` more bytes would exceed the client's output limit, or its share of the memory. Only bytes that the
   * socket could not send should count, so buffered output is flushed before deciding. An empty buffer accepts one packet
   * of any size.
   */
  isFull(size: number, limit: number): boolean {
    const max = this.withinShare(limit)
    if (this.unsentBytes + this.pendingBytes + size <= max) return false
    if (this.#closed) return true
    if (this.#suspended) return this.waitingBytes > 0
    this.flush()
    this.#readUnsent()
    const isStalled = !this.isEncrypted || this.#queue.turns - this.#progressTurn >= STALLED_TURNS
    return this.unsentBytes > 0 && this.unsentBytes + this.pendingBytes + size > (isStalled ? max : limit)
  }

  /** Appends a copy of the bytes of `source` from `start` up to `end` to the client's output. */
  append(source: Buffer, start: number, end: number): void {
    const size = end - start
    const at = this.reserve(size)
    // For copying fewer than about 24 bytes, a loop is faster than the native copy.
    if (size < 24) {
      const target = this.buffer!
      for (let i = 0; i < size; i++) target[at + i] = source[start + i]!
    } else source.copy(this.buffer!, at, start, end)
  }

  /** Appends whole packets that other subscribers get too. The caller may overwrite them afterwards. */
  appendCommon(source: Buffer, start: number, end: number): void {
    if (!this.memory.budget.isShort || end - start < this.sharedBytesMin || this.#closed)
      this.append(source, start, end)
    else this.#appendShared(this.memory.keepCopy(source.subarray(start, end)))
  }

  /** Appends the payload or the properties of the message with this timestamp. They must never be overwritten. */
  appendKept(bytes: Uint8Array, timestamp: number): void {
    if (bytes.length === 0 || this.#closed) return
    if (bytes.length < this.sharedBytesMin) {
      const at = this.reserve(bytes.length)
      return this.buffer!.set(bytes, at)
    }
    crossed('sharedPayloadBytes')
    this.#appendShared(this.memory.keepBytes(bytes, timestamp))
  }

  #appendShared(shared: Uint8Array): void {
    this.#full ??= []
    if (this.buffer !== null) {
      this.#full.push({ bytes: copyOf(this.buffer.subarray(0, this.#length)), shared: null })
      this.#releaseSlab()
    }
    this.#full.push({ bytes: Buffer.from(shared.buffer, shared.byteOffset, shared.length), shared })
    this.#sharedBytes += shared.length
    this.#addPending(shared.length)
  }

  /**
   * Reserves `size` bytes in {@link buffer} and returns their offset. The caller must fill them before any other call.
   */
  reserve(size: number): number {
    if (this.buffer === null || this.#length + size > this.buffer.length) this.#grow(size)
    const at = this.#length
    this.#length = at + size
    this.#addPending(size)
    return at
  }

  /** Gives back the last `bytes` of the space that {@link reserve} returned, if the packet turned out shorter. */
  shrink(bytes: number): void {
    this.#length -= bytes
    this.pendingBytes -= bytes
    this.#queue.pendingBytes -= bytes
  }

  /**
   * Writes the buffered output to the socket, unless it is being held back to be combined with later output. Called by
   * the flush queue.
   */
  flush(): void {
    if (this.#corks > 0 && this.pendingBytes < LARGE_BYTES) return
    if (this.#suspended) this.#charge()
    else if (this.unsentBytes === 0 || !this.#shouldCoalesce()) this.flushAll()
  }

  /** Called between the subscribers of a message, so that its copies do not all wait for the end of the turn. */
  flushIfQueueIsFull(): void {
    if (this.#queue.pendingBytes > thresholds.bufferedBytesMax) this.flush()
  }

  /** Holds the connection's output back until the matching {@link uncork}, or until 64 KiB have accumulated. */
  cork(): void {
    this.#corks++
  }

  uncork(): void {
    this.#corks--
    this.flush()
  }

  /**
   * Writes the buffered bytes to the socket immediately, even if output is being held back for batching. Used, for
   * example, when the connection closes.
   */
  flushAll(): void {
    if (this.pendingBytes === 0 || this.#suspended) return
    const bytes = this.pendingBytes
    this.#queue.pendingBytes -= bytes
    this.pendingBytes = 0
    if (this.#closed) return this.#drop()
    this.writtenBytes += bytes
    this.traffic.wrote(bytes)
    this.#write()
    if (this.onRoom !== null) this.onRoom()
  }

  /** Writes all output, because the connection is closing. Returns the rest that TLS must get in slices, if any. */
  handOver(): Buffer[] | null {
    this.flushAll()
    if (this.#payloads === null) return null
    const rest = this.#payloads.takeRest()
    if (!this.isEncrypted) for (const bytes of rest.splice(0)) this.sink.write(bytes)
    if (rest.length === 0) return null
    this.#closed = true
    return rest
  }

  /** Called when the transport has sent buffered bytes. */
  drained(): void {
    this.#readUnsent()
    if (!this.queued) this.flush()
    if (this.onRoom !== null) this.onRoom()
  }

  /**
   * Suspends or resumes writing to the socket. Output appended while suspended is buffered, and counts towards the
   * client's limit on unsent bytes.
   */
  suspend(isSuspended: boolean): void {
    this.#suspended = isSuspended
    if (!isSuspended) this.#addPending(0)
  }

  /** Makes the connection sweep check the client again. */
  endIdle(): void {
    if (this.idleClient === null) return
    this.idleClient.idleUntilMs = 0
    this.idleClient = null
  }

  get suspended(): boolean {
    return this.#suspended
  }

  /**
   * Writes whole packets ahead of the buffered output, even while that is suspended or held back. The caller must make
   * sure that the CONNACK has been written.
   */
  writeAhead(packets: Buffer): void {
    this.writtenBytes += packets.length
    this.traffic.wrote(packets.length)
    this.sink.write(packets)
    this.#readUnsent()
  }

  /**
   * Prepares a suspended connection for its final DISCONNECT: drops the buffered output and allows writing again. Does
   * nothing if writing is not suspended.
   */
  discardSuspended(): void {
    // Do nothing if the only output so far is still buffered. It contains the CONNACK, which must not be dropped,
    // because a DISCONNECT may not be sent before it.
    if (!this.#suspended || (this.writtenBytes === 0 && this.pendingBytes > 0)) return
    this.#suspended = false
    this.#queue.pendingBytes -= this.pendingBytes
    this.pendingBytes = 0
    this.#drop()
  }

  /** Drops the buffered bytes and ignores all later output. */
  close(): void {
    this.#closed = true
    this.onRoom = null
    this.#queue.pendingBytes -= this.pendingBytes
    this.pendingBytes = 0
    this.#drop()
    this.#payloads?.takeRest()
    this.#payloads = null
    this.memory.close()
  }

  /**
   * True if a small write should stay buffered, to be combined with later ones, because the client is not reading.
   * {@link drained} flushes it later.
   */
  #shouldCoalesce(): boolean {
    if (this.#closed || this.pendingBytes >= COALESCED_BYTES_MIN || this.pendingBytes === 0) return false
    this.#readUnsent()
    return this.unsentBytes > 0 && ++this.#writesWaiting > WRITES_WAITING_MAX
  }

  #readUnsent(): void {
    this.#payloads?.write(this.sink)
    if (this.#payloads?.isEmpty) this.#payloads = null
    const wasIdle = this.unsentBytes === 0
    this.unsentBytes = this.sink.writableBytes + (this.#payloads?.waitingBytes ?? 0)
    if (this.isEncrypted) this.#noteProgress(wasIdle)
    if (this.unsentBytes === 0) this.#writesWaiting = this.#slackBytes = 0
    if (this.unsentBytes > 0 || this.#chargedBytes > 0) this.#charge()
  }

  #noteProgress(wasIdle: boolean): void {
    const sentBytes = this.writtenBytes - this.unsentBytes
    if (wasIdle || sentBytes !== this.#sentBytes) this.#progressTurn = this.#queue.turns
    this.#sentBytes = sentBytes
  }

  #charge(): void {
    const unsentBytes = this.#payloads?.ownBytes(this.sink) ?? this.unsentBytes
    const bytes = unsentBytes + this.#slackBytes + (this.#suspended ? this.pendingBytes - this.#sharedBytes : 0)
    if (bytes !== this.#chargedBytes) this.memory.charge(0, bytes - this.#chargedBytes)
    this.#chargedBytes = bytes
  }

  #write(): void {
    if (this.#full !== null) {
      if (this.#sharedBytes > 0) this.#payloads ??= new PayloadWriter(this.memory, this.isEncrypted)
      for (const piece of this.#full) {
        if (this.#payloads === null) this.sink.write(piece.bytes)
        else this.#payloads.push(piece)
      }
      this.#full = null
      this.#sharedBytes = 0
    }
    const slab = this.buffer
    if (slab === null) return this.#readUnsent()
    const bytes = this.#length === slab.length ? slab : slab.subarray(0, this.#length)
    // If the socket is likely to queue this write, pass it a copy of the bytes. Otherwise a small queued packet would
    // keep our whole pooled buffer in memory, which can be a hundred times larger.
    const copied =
      (this.unsentBytes > 0 || this.#waited || this.memory.budget.isShort) && bytes.length <= slab.length / 2
    const own = copied ? copyOf(bytes) : bytes
    if (this.#payloads === null) this.sink.write(own)
    else this.#payloads.push({ bytes: own, shared: null })
    if (!copied && this.unsentBytes === 0) this.#slackBytes = slab.length - bytes.length
    this.#readUnsent()
    this.#waited = this.unsentBytes > 0
    this.buffer = null
    this.#length = 0
    // The buffer can return to the pool if its bytes were copied or already sent. Otherwise the socket still uses it.
    if (copied || this.unsentBytes === 0) release(slab)
  }

  #addPending(size: number): void {
    this.pendingBytes += size
    this.#queue.pendingBytes += size
    if (this.queued) return
    this.#queue.add(this)
    this.endIdle()
  }

  #grow(size: number): void {
    const old = this.buffer
    if (old === null) {
      this.buffer = pick(size)
      this.#length = 0
      return
    }
    if (this.#length + size <= LARGE_BYTES) {
      this.buffer = pick(this.#length + size)
      old.copy(this.buffer, 0, 0, this.#length)
      release(old)
      return
    }
    if (this.#length > 0) (this.#full ??= []).push({ bytes: old.subarray(0, this.#length), shared: null })
    this.buffer = pick(Math.max(size, LARGE_BYTES))
    this.#length = 0
  }

  #drop(): void {
    this.#releaseSlab()
    for (const { shared } of this.#full ?? []) if (shared !== null) this.memory.dropBytes(shared)
    this.#full = null
    this.#sharedBytes = 0
  }

  #releaseSlab(): void {
    if (this.buffer !== null) release(this.buffer)
    this.buffer = null
    this.#length = 0
  }
}

let copies = Buffer.allocUnsafeSlow(COPIES_BYTES)
let copiesLength = 0

/**
 * Copies a queued write. Small copies share a buffer, which each of them keeps in memory. `Buffer.from` does the same,
 * but with 64 KiB, so a slow client's small writes would hold eight times as much.
 */
function copyOf(bytes: Buffer): Buffer {
  if (bytes.length >= COPIES_BYTES / 2) return Buffer.allocUnsafeSlow(bytes.length).fill(bytes)
  if (copiesLength + bytes.length > COPIES_BYTES) {
    copies = Buffer.allocUnsafeSlow(COPIES_BYTES)
    copiesLength = 0
  }
  const start = copiesLength
  copies.set(bytes, start)
  copiesLength += bytes.length
  return copies.subarray(start, copiesLength)
}

function poolFor(size: number): SlabPool {
  return size <= tiny.bytes ? tiny : size <= small.bytes ? small : large
}

function pick(size: number): Buffer {
  return size <= LARGE_BYTES ? poolFor(size).take() : Buffer.allocUnsafeSlow(size)
}

function release(slab: Buffer): void {
  if (slab.length <= LARGE_BYTES) poolFor(slab.length).give(slab)
}
