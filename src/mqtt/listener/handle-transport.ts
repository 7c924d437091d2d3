/**
 * A transport over the bare libuv handle of a TCP or unix socket, used while the kernel accepts every write
 * synchronously. When a write would block, the handle is wrapped in a `net.Socket` and {@link SocketTransport} takes
 * over.
 *
 * Hot path: every byte passes here. All connections read into one buffer, which is safe because libuv calls back
 * synchronously and the reader keeps no reference (13 % less CPU). A `net.Socket` with its stream would account for a
 * third of a connection's memory and setup time (bench: `connect`, `idle`, `isolation storm`).
 */

import { readSync, writeSync } from 'node:fs'
import type { Socket } from 'node:net'
import { getSystemErrorName } from 'node:util'
import {
  type Handle,
  lastRead,
  readInto,
  setReading,
  shutDown,
  socketOf,
} from '../../base/io/node-internals/handles.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import { SocketTransport } from './socket-transport.ts'

const READ_BYTES = 64 * 1024
/**
 * When a socket write fails, the client's last packets may still be unread. They are read with at most this many reads.
 * That covers 8 MiB, which is more than Linux's default limit for a receive buffer.
 */
const FINAL_READS_MAX = 128
/** The libuv status for the end of a stream. It is the same on every platform. */
const UV_EOF = -4095
const readBuffer = Buffer.allocUnsafeSlow(READ_BYTES)
/**
 * A read fills only this part of the buffer, unless the client's last burst was larger and memory is not short. A connection
 * that pauses must keep what it has read, and a whole fleet can send at the same moment.
 */
const smallReadBuffer = readBuffer.subarray(0, 4 * 1024)

/**
 * A libuv socket handle with a reference to the transport that owns it. The I/O callbacks find their connection through
 * that reference, so all connections can share the same callback functions.
 */
type OwnedHandle = Handle & { transport: HandleTransport }

export class HandleTransport extends SocketTransport {
  /**
   * The connection's libuv handle, or null once it is closed or owned by a `net.Socket`. Its file descriptor must not
   * be used then, because it may have been reused.
   */
  #handle: OwnedHandle | null
  #hasSocket = false
  readonly #fd: number
  #reading = false
  /** The bytes of the last read, and of the one before if that was cut short by the small buffer. */
  #burstBytes = 0
  readonly #released: () => void
  readonly #scheduler: Scheduler

  /**
   * Wraps the libuv handle of an accepted connection. Nothing is read until {@link start} is called.
   * @param released called when the connection has closed, just before the `onClose` callback
   */
  constructor(handle: Handle, released: () => void, scheduler: Scheduler) {
    super()
    const owned = handle as OwnedHandle
    owned.transport = this
    this.#handle = owned
    this.#fd = handle.fd
    this.#released = released
    this.#scheduler = scheduler
    readInto(handle, smallReadBuffer, onRead)
  }

  /**
   * Wraps the connection's raw libuv handle in a `net.Socket`, which does the I/O from then on. Call it at most once,
   * and only while the connection is open.
   */
  toSocket(): Socket {
    this.#read(false)
    const callback = (length: number) => {
      this.handleRead(length)
      return true
    }
    const socket = socketOf(this.#handle!, { buffer: readBuffer, callback })
    this.#handle = null
    this.#hasSocket = true
    socket.on('close', this.#released)
    this.attach(socket)
    return socket
  }

  override write(buffer: Buffer): boolean {
    if (this.#hasSocket) return super.write(buffer)
    if (this.ended) return false
    let taken = 0
    try {
      taken = writeSync(this.#fd, buffer, 0, buffer.length)
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') {
        this.ended = true
        this.#read(false)
        setImmediate(() => this.#closeAfterInput(error as Error))
        return false
      }
    }
    if (taken === buffer.length) return true
    this.toSocket()
    this.flow()
    return super.write(buffer.subarray(taken))
  }

  override get writableBytes(): number {
    return this.#hasSocket ? super.writableBytes : 0
  }

  override get nextInputBytes(): number {
    return this.nextBuffer === readBuffer ? READ_BYTES : 0
  }

  get nextBuffer(): Buffer {
    return this.#burstBytes < smallReadBuffer.length || this.readsLittle ? smallReadBuffer : readBuffer
  }

  /** An empty write fails after a reset, and the rest of the input is then still read. */
  override probe(): void {
    if (this.#hasSocket) super.probe()
    else this.write(Buffer.alloc(0))
  }

  override destroy(): void {
    if (this.#hasSocket) super.destroy()
    else this.#close(null)
  }

  override setNoDelay(on: boolean): void {
    if (this.#hasSocket) super.setNoDelay(on)
    else this.#handle?.setNoDelay?.(on)
  }

  /**
   * Handles a completed socket read.
   * @param length the number of bytes read into the buffer that all connections share, or a negative libuv error code
   */
  handleRead(length: number): void {
    this.#burstBytes = this.#burstBytes === smallReadBuffer.length ? this.#burstBytes + length : length
    if (length > 0) this.onData(length === READ_BYTES ? readBuffer : readBuffer.subarray(0, length))
    else if (length < 0) this.#close(errorOf(length), true)
  }

  handleClosed(): void {
    this.#released()
    this.closed()
  }

  protected override flow(): void {
    if (this.#hasSocket) super.flow()
    else this.#read(this.reads)
  }

  protected override shutDown(): void {
    if (this.#hasSocket) super.shutDown()
    else shutDown(this.#handle!)
  }

  #read(on: boolean): void {
    if (this.#handle === null || on === this.#reading) return
    this.#reading = on
    const status = setReading(this.#handle, on)
    if (status < 0) this.#close(errorOf(status))
  }

  /** A write has failed, usually because the client has closed. Its last packets, such as a DISCONNECT, may still be unread. */
  #closeAfterInput(error: Error): void {
    for (let reads = 0; reads < FINAL_READS_MAX && this.#handle !== null; reads++) {
      const length = readAvailable(this.#fd)
      if (length === 0) break
      this.handleRead(length)
    }
    this.#close(error)
  }

  /** @param peerLeft true if libuv has stopped reading. It reports up to 49,000 such sockets in one turn. */
  #close(error: Error | null, peerLeft = false): void {
    const handle = this.#handle
    if (handle === null) return
    this.#handle = null
    this.ended = true
    this.error = error
    if (peerLeft) this.#scheduler.depart(() => handle.close(onClosed))
    else handle.close(onClosed)
  }
}

/**
 * Reads from a socket without blocking, into the buffer that all connections share. Returns the number of bytes read,
 * which is 0 at the end of the input or on an error.
 */
function readAvailable(fd: number): number {
  try {
    return readSync(fd, readBuffer, 0, READ_BYTES, null)
  } catch {
    return 0
  }
}

function onRead(this: Handle): Buffer {
  const { transport } = this as OwnedHandle
  transport.handleRead(lastRead())
  return transport.nextBuffer
}

function onClosed(this: Handle): void {
  const { transport } = this as OwnedHandle
  transport.handleClosed()
}

/** Converts a libuv status to an error. Returns null for a normal end of stream. */
function errorOf(status: number): Error | null {
  if (status === UV_EOF) return null
  const code = getSystemErrorName(status)
  return Object.assign(new Error(`read ${code}`), { code })
}
