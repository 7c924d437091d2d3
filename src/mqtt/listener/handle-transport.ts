/**
 * A transport over the bare handle of a TCP or unix socket, for as long as the kernel takes all that is written. With the first
 * byte that has to wait the handle gets its `net.Socket`, and {@link SocketTransport} goes on.
 *
 * Hot path: every byte in and out passes here. All connections read into one buffer, because libuv reads and calls back in one
 * go and the reader keeps nothing (13 % less CPU). A socket and its stream would be a third of what a connection holds, and of what
 * opening it costs (bench: `connect`, `idle`, `isolation storm`).
 */
import { readSync, writeSync } from 'node:fs'
import type { Socket } from 'node:net'
import { getSystemErrorName } from 'node:util'
import { type Handle, lastRead, shutDown, socketOf } from './node-internals.ts'
import { SocketTransport } from './socket-transport.ts'

const READ_BYTES = 64 * 1024
/** After a failed write, at most this many reads empty the kernel's receive buffer: 8 MiB, above Linux's default limit. */
const FINAL_READS_MAX = 128
const readBuffer = Buffer.allocUnsafeSlow(READ_BYTES)

/** Its callbacks are the same functions for all connections, and find theirs by this. */
type OwnedHandle = Handle & { transport: HandleTransport }

export class HandleTransport extends SocketTransport {
  /** Null: closed, or the socket's. Its number is somebody else's as soon as it is closed. */
  #handle: OwnedHandle | null
  #hasSocket = false
  readonly #fd: number
  #reading = false
  readonly #released: () => void

  /** Reading begins with {@link start}. @param released called once it is closed, before `onClose` */
  constructor(handle: Handle, released: () => void) {
    super()
    const owned = handle as OwnedHandle
    owned.transport = this
    this.#handle = owned
    this.#fd = handle.fd
    this.#released = released
    handle.useUserBuffer(readBuffer)
    handle.onread = onRead
  }

  /** From now on all goes through a socket. Once, and only while it is open. */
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

  override destroy(): void {
    if (this.#hasSocket) super.destroy()
    else this.#close(null)
  }

  override setNoDelay(on: boolean): void {
    if (this.#hasSocket) super.setNoDelay(on)
    else this.#handle?.setNoDelay?.(on)
  }

  /** @param length bytes in the shared buffer, or an error of libuv */
  handleRead(length: number): void {
    if (length > 0) this.onData(length === READ_BYTES ? readBuffer : readBuffer.subarray(0, length))
    else if (length < 0) this.#close(errorOf(length))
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
    const status = on ? this.#handle.readStart() : this.#handle.readStop()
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

  #close(error: Error | null): void {
    const handle = this.#handle
    if (handle === null) return
    this.#handle = null
    this.ended = true
    this.error = error
    handle.close(onClosed)
  }
}

/** Reads into the shared buffer without waiting. Returns 0 at the end of the input or on an error. */
function readAvailable(fd: number): number {
  try {
    return readSync(fd, readBuffer, 0, READ_BYTES, null)
  } catch {
    return 0
  }
}

function onRead(this: Handle): undefined {
  const { transport } = this as OwnedHandle
  transport.handleRead(lastRead())
}

function onClosed(this: Handle): void {
  const { transport } = this as OwnedHandle
  transport.handleClosed()
}

/** Null: it is only the end of the stream. */
function errorOf(status: number): Error | null {
  const code = getSystemErrorName(status)
  return code === 'EOF' ? null : Object.assign(new Error(`read ${code}`), { code })
}
