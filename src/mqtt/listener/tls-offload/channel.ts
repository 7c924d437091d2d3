/**
 * Multiplexes many client connections over one pipe between a node and one of its TLS child processes. Both ends run
 * the same code. The pipe carries frames of this form (LE is little endian):
 *
 *     frame = connection's stream id u32 LE | frame kind u8 | payload length u24 LE | payload
 *
 * Hot path: all frames of an event loop turn are copied into one buffer and written with one call (bench: `pairs
 * --tls`).
 */

import type { Slot } from '../../../base/collections/slot-list.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { Transport } from '../contract.ts'
import { type Carrier, KIND, PAYLOAD_BYTES_MAX, Stream } from './stream.ts'

const HEADER_BYTES = 8
const SLAB_BYTES = 4 * PAYLOAD_BYTES_MAX
/** Maximum bytes buffered between the node and a TLS process. Above it, output waits in each connection's buffer. */
const UNSENT_BYTES_MAX = 4 * 1024 * 1024
const EMPTY: Buffer = Buffer.alloc(0)

export interface ChannelOptions {
  pipe: Pick<Transport, 'onData' | 'onDrain' | 'write' | 'writableBytes'>
  clock: Clock
  /** Runs a callback after the socket reads of the current event loop turn, like `setImmediate`. */
  defer(callback: () => void): void
  /**
   * Called for each control message from the process at the other end of the pipe. Control messages and client data
   * arrive in the order in which they were sent.
   */
  onControl(id: number, note: unknown): void
}

export class Channel implements Carrier {
  readonly clock: Clock
  readonly defer: (callback: () => void) => void
  readonly #pipe: ChannelOptions['pipe']
  readonly #onControlMessage: ChannelOptions['onControl']
  readonly #streams = new Map<number, Slot<Stream>>()
  /**
   * The client connections that are waiting for buffer space, in arrival order. Each has data to write to the pipe
   * between the node and its TLS child process.
   */
  readonly #waiting = new Set<Stream>()
  #slab = Buffer.allocUnsafeSlow(SLAB_BYTES)
  /** The byte range of the output buffer that has not been written to the pipe yet. */
  #start = 0
  #end = 0
  #scheduled = false
  /**
   * The buffer into which data from the pipe is copied before it is passed to the client streams. Passing a view of the
   * pipe's own chunk would keep that whole chunk in memory while a client is idle.
   */
  readonly #input = Buffer.allocUnsafeSlow(SLAB_BYTES)
  /** Length of the incomplete frame at the start of the input buffer. */
  #inputBytes = 0
  readonly #onTurn = () => {
    this.#scheduled = false
    this.#flush()
  }

  constructor({ pipe, clock, defer, onControl }: ChannelOptions) {
    this.clock = clock
    this.defer = defer
    this.#pipe = pipe
    this.#onControlMessage = onControl
    pipe.onData = (chunk) => this.#read(chunk)
    pipe.onDrain = () => this.#drained()
  }

  /**
   * Opens a stream for one client's data on the pipe between the node and its TLS child process. Both processes must
   * open the stream, with the same `id`. When the stream closes, `released` is called first and then the stream's
   * `onClose`.
   */
  open(id: number, released: () => void): Stream {
    const stream = new Stream(this, id, released)
    this.#streams.set(id, { item: stream })
    return stream
  }

  /** Number of client connections that are multiplexed over this pipe between the node and a TLS child process. */
  get streams(): number {
    return this.#streams.size
  }

  /** Sends a JSON control message to the other end. Returns false if it is too large. */
  note(id: number, note: object): boolean {
    const payload = Buffer.from(JSON.stringify(note))
    if (payload.length > PAYLOAD_BYTES_MAX) return false
    this.put(id, KIND.CONTROL, payload)
    return true
  }

  /** Closes all client connections on this pipe with an error. Called when the process at the other end has died. */
  fail(error: Error): void {
    for (const { item } of this.#streams.values()) item!.close(error)
  }

  // Appends a frame for one client connection to the pipe's output buffer.

  put(id: number, kind: number, source = EMPTY, start = 0, end = source.length): void {
    const length = end - start
    if (this.#end + HEADER_BYTES + length > SLAB_BYTES) this.#nextSlab()
    const slab = this.#slab
    const at = this.#end
    slab.writeUInt32LE(id, at)
    slab.writeUInt32LE(kind + length * 256, at + 4)
    source.copy(slab, at + HEADER_BYTES, start, end)
    this.#end = at + HEADER_BYTES + length
    if (this.#scheduled) return
    this.#scheduled = true
    this.defer(this.#onTurn)
  }

  hasCapacity(stream: Stream): boolean {
    if (this.#pipe.writableBytes < UNSENT_BYTES_MAX) return true
    this.#waiting.add(stream)
    return false
  }

  forget(stream: Stream): void {
    this.#streams.get(stream.id)!.item = null
    this.#streams.delete(stream.id)
    this.#waiting.delete(stream)
  }

  #nextSlab(): void {
    this.#flush()
    if (this.#end === 0) return
    this.#slab = Buffer.allocUnsafeSlow(SLAB_BYTES)
    this.#start = this.#end = 0
  }

  #flush(): void {
    if (this.#end > this.#start) this.#pipe.write(this.#slab.subarray(this.#start, this.#end))
    // Reuse the output buffer from its start only if the pipe has no write pending. A pending write still refers to the
    // earlier bytes, so new output must then go after them.
    if (this.#pipe.writableBytes === 0) this.#end = 0
    this.#start = this.#end
  }

  #drained(): void {
    for (const stream of this.#waiting) {
      if (this.#pipe.writableBytes >= UNSENT_BYTES_MAX) return
      this.#waiting.delete(stream)
      stream.pump()
    }
  }

  #read(chunk: Buffer): void {
    for (let from = 0; from < chunk.length; ) {
      const copied = chunk.copy(this.#input, this.#inputBytes, from)
      from += copied
      const length = this.#inputBytes + copied
      const taken = this.#takeFrames(length)
      this.#input.copyWithin(0, taken, length)
      this.#inputBytes = length - taken
    }
  }

  /** Handles every complete frame that was read from the pipe. Returns the number of input bytes consumed. */
  #takeFrames(length: number): number {
    const input = this.#input
    let at = 0
    while (at + HEADER_BYTES <= length) {
      const end = at + HEADER_BYTES + (input.readUInt32LE(at + 4) >>> 8)
      if (end > length) break
      const id = input.readUInt32LE(at)
      const kind = input[at + 4]!
      const payload = input.subarray(at + HEADER_BYTES, end)
      at = end
      if (kind === KIND.CONTROL) this.#onControlMessage(id, JSON.parse(payload.toString()))
      // Ignore data for an unknown client connection. This process may have closed it while the other process was still
      // sending.
      else this.#streams.get(id)?.item?.receive(kind, payload)
    }
    return at
  }
}
