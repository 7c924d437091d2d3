/**
 * The byte stream of a client connection over a TCP, TLS or unix socket.
 *
 * Hot path: every byte in and out passes here, so this class adds only one function call on top of Node's own socket
 * (bench: `pairs`, `fan-out`).
 */

import type { Socket } from 'node:net'
import { isReset } from '../../base/io/node-internals/handles.ts'
import { LINGER_MS, type Transport } from './contract.ts'
import { tlsDrainOf } from './tls-drain.ts'

/** The longest time to linger that a caller may request. */
export const LINGER_MS_MAX = 300_000

const ignoreData = (_buffer: Buffer) => {}
const ignoreClose = (_error: Error | null) => {}
const ignoreDrain = () => {}

export class SocketTransport implements Transport {
  onData: (buffer: Buffer) => void = ignoreData
  onClose: (error: Error | null) => void = ignoreClose
  onDrain: () => void = ignoreDrain
  readsLittle = false
  /** True once the transport accepts no more writes. */
  protected ended = false
  protected error: Error | null = null
  #socket: Socket | null = null
  #onWritten: (() => void) | undefined
  #started = false
  #paused = false
  #linger: NodeJS.Timeout | null = null

  /** Connects the transport to its socket. Reading begins with {@link start}. */
  attach(socket: Socket): void {
    this.#socket = socket
    this.#onWritten = tlsDrainOf(socket)
    socket.pause()
    socket.on('data', (buffer: Buffer) => this.onData(buffer))
    socket.on('drain', () => this.onDrain())
    socket.on('end', () => this.#peerEnded())
    socket.on('error', (error) => {
      this.error ??= error
    })
    socket.on('close', () => this.closed())
  }

  start(): void {
    this.#started = true
    this.flow()
  }

  write(buffer: Buffer): boolean {
    if (this.ended) return false
    return this.#socket!.write(buffer, this.#onWritten)
  }

  get writableBytes(): number {
    return this.#socket!.writableLength
  }

  get nextInputBytes(): number {
    return this.#socket?.readableLength ?? 0
  }

  pause(): void {
    this.#paused = true
    this.flow()
  }

  resume(): void {
    this.#paused = false
    this.flow()
  }

  probe(): void {
    if (isReset(this.#socket!)) this.destroy()
  }

  end(buffer?: Buffer, lingerMs = LINGER_MS): void {
    if (buffer !== undefined) this.write(buffer)
    if (this.ended) return
    this.shutDown()
    // Keep reading: unread input would turn the close into a TCP reset, which can overtake the last packet sent.
    this.onData = ignoreData
    this.#paused = false
    this.start()
    this.#awaitClose(lingerMs)
  }

  destroy(): void {
    this.ended = true
    this.#socket!.destroy()
  }

  setNoDelay(on: boolean): void {
    this.#socket!.setNoDelay(on)
  }

  protected get reads(): boolean {
    return this.#started && !this.#paused
  }

  /** Resumes or pauses the socket according to {@link reads}. */
  protected flow(): void {
    if (this.reads) this.#socket!.resume()
    else this.#socket!.pause()
  }

  /** Closes the write side after the pending output. */
  protected shutDown(): void {
    this.#socket!.end()
  }

  protected closed(): void {
    this.ended = true
    if (this.#linger !== null) clearTimeout(this.#linger)
    const { onClose } = this
    this.onData = ignoreData
    this.onDrain = ignoreDrain
    this.onClose = ignoreClose
    onClose(this.error)
  }

  /**
   * Handles the peer's FIN. If no output is buffered in this process, the socket is closed directly. That has the same
   * effect as a shutdown followed by a close, and is a third faster.
   */
  #peerEnded(): void {
    const socket = this.#socket!
    if (socket.writableLength === 0 && !('encrypted' in socket)) this.destroy()
    else this.#awaitClose(LINGER_MS)
  }

  /**
   * Starts the timer that destroys the socket if it has not finished closing after `lingerMs`. Called once either end
   * has closed the connection.
   */
  #awaitClose(lingerMs: number): void {
    this.ended = true
    if (this.#linger !== null || this.#socket?.destroyed) return
    this.#linger = setTimeout(() => this.destroy(), lingerMs)
    this.#linger.unref()
  }
}
