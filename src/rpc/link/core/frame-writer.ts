import { Buffer } from 'node:buffer'
import { assert } from '../../../base/assert.ts'
import type { OutFrame } from './flow.ts'
import { FRAME_HEADER_BYTES } from './packet.ts'

/**
 * Size of the buffers (slabs) in which outgoing RPC frames are built. Many frames share one slab. If each frame had its
 * own buffer, even a small frame would occupy 64 KiB until it is acknowledged.
 */
const SLAB_BYTES = 256 * 1024

/**
 * Builds the current frame. Messages are encoded directly into the buffer that is sent.
 *
 * Hot path: one `reserve` and one `commit` per message. Benchmark: bench/micro/rpc.ts.
 */
export class FrameWriter {
  /**
   * The buffer in which the current frame is built. Callers write a message into it at the offset that `reserve`
   * returned.
   */
  slab: Buffer = Buffer.alloc(0)
  readonly #bodyBytesMax: number
  #start = 0
  #at = 0
  #messages = 0
  #queuedMs = 0

  constructor(bodyBytesMax: number) {
    assert(bodyBytesMax + FRAME_HEADER_BYTES <= SLAB_BYTES, 'A frame must fit into a slab')
    this.#bodyBytesMax = bodyBytesMax
  }

  /** Size in bytes of the body of the frame that is being built. */
  get openBytes(): number {
    return this.#messages === 0 ? 0 : this.#at - this.#start - FRAME_HEADER_BYTES
  }

  /**
   * True if `bytes` more bytes fit into the frame that is being built. An empty frame accepts up to the maximum body
   * size.
   */
  fits(bytes: number): boolean {
    if (this.#messages === 0) return bytes <= this.#bodyBytesMax
    return this.openBytes + bytes <= this.#bodyBytesMax && this.#at + bytes <= this.slab.length
  }

  /**
   * Reserves `bytes` in the current frame and returns the offset in {@link slab} at which to write them. The caller
   * must check `fits` first, and call `commit` afterwards.
   */
  reserve(bytes: number): number {
    if (this.#messages === 0) this.#begin(bytes)
    return this.#at
  }

  /**
   * Adds a message to the outgoing RPC frame. The caller must already have written its bytes into the space returned by
   * `reserve`. The first message sets the frame's queueing time to `nowMs`.
   */
  commit(bytes: number, nowMs: number): void {
    if (this.#messages === 0) this.#queuedMs = nowMs
    this.#at += bytes
    this.#messages++
  }

  /** Finishes and returns the frame that is being built, or returns null if it is empty. */
  seal(): OutFrame | null {
    if (this.#messages === 0) return null
    const frame = {
      packet: this.slab.subarray(this.#start, this.#at),
      messages: this.#messages,
      queuedMs: this.#queuedMs,
    }
    this.#start = this.#at
    this.#messages = 0
    return frame
  }

  #begin(bytes: number): void {
    const freeBytes = this.slab.length - this.#start - FRAME_HEADER_BYTES
    // Start the next frame in a new buffer if the current buffer is too full for this message, or has less than an
    // eighth of the maximum frame size left.
    if (freeBytes < bytes || freeBytes < this.#bodyBytesMax / 8) {
      this.slab = Buffer.allocUnsafeSlow(SLAB_BYTES)
      this.#start = 0
    }
    this.#at = this.#start + FRAME_HEADER_BYTES
  }
}
