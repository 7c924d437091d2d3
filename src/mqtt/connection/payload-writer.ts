import { Fifo } from '../../base/collections/fifo.ts'
import { TLS_RECORD_BYTES } from '../listener/contract.ts'
import type { MemoryAccount } from '../memory/account.ts'

/** The part of a transport that output is written to. */
export interface Sink {
  /** Writes bytes. The caller must not modify them until `writableBytes` is 0. */
  write(buffer: Buffer): boolean
  /** Bytes that were written to the socket but that the kernel has not accepted yet. */
  readonly writableBytes: number
}

/** A part of a connection's output. */
export interface Piece {
  readonly bytes: Buffer
  /** Set if the bytes are those of a payload that {@link MemoryAccount.keepBytes} has returned. */
  readonly shared: Uint8Array | null
}

/**
 * What a transport is given ahead of the kernel. TLS copies all that it is given, so it gets a large payload in slices,
 * which are smaller while memory is short. The bound for plain text is its socket's high-water mark, so a drain event follows.
 */
const ENCRYPTED_BYTES_MAX = 256 * 1024
const PLAIN_BYTES = 64 * 1024

/** Writes output that contains shared payloads, as fast as the transport sends it. It exists only while it has some. */
export class PayloadWriter {
  /** The bytes that the transport has not been given. */
  waitingBytes = 0
  readonly #memory: MemoryAccount
  readonly #isEncrypted: boolean
  readonly #waiting = new Fifo<Piece>()
  /** The bytes of the first waiting piece that the transport has been given. */
  #offset = 0
  /** The payloads that the transport still refers to, each with the value of `#writtenBytes` at its end. */
  readonly #sending = new Fifo<{ shared: Uint8Array; end: number }>()
  #writtenBytes = 0
  /** The bytes in `#waiting` that are not shared, and the shared ones in `#sending`. */
  #ownBytes = 0
  #sendingBytes = 0

  constructor(memory: MemoryAccount, isEncrypted: boolean) {
    this.#memory = memory
    this.#isEncrypted = isEncrypted
  }

  get isEmpty(): boolean {
    return this.#waiting.length + this.#sending.length === 0
  }

  /** The unsent bytes, here and in the transport, that belong to this connection alone. */
  ownBytes({ writableBytes }: Sink): number {
    return this.#ownBytes + (this.#isEncrypted ? writableBytes : Math.max(0, writableBytes - this.#sendingBytes))
  }

  push(piece: Piece): void {
    this.#waiting.push(piece)
    this.waitingBytes += piece.bytes.length
    if (piece.shared === null) this.#ownBytes += piece.bytes.length
  }

  /** Writes until the transport has enough to send, and drops the payloads that it has sent. */
  write(sink: Sink): void {
    const aheadBytes = this.#aheadBytes
    while (this.#waiting.length > 0 && sink.writableBytes < aheadBytes) {
      const { bytes, shared } = this.#waiting.peek()!
      const slice = this.#isEncrypted ? bytes.subarray(this.#offset, this.#offset + aheadBytes) : bytes
      this.#offset += slice.length
      this.#writtenBytes += slice.length
      this.waitingBytes -= slice.length
      if (shared === null) this.#ownBytes -= slice.length
      if (this.#offset === bytes.length) this.#finishFirst()
      sink.write(slice)
    }
    this.#dropUpTo(this.#writtenBytes - sink.writableBytes)
  }

  /** Drops all payloads, and returns the output that the transport has not been given. */
  takeRest(): Buffer[] {
    const rest: Buffer[] = []
    for (; this.#waiting.length > 0; this.#finishFirst()) rest.push(this.#waiting.peek()!.bytes.subarray(this.#offset))
    this.waitingBytes = this.#ownBytes = 0
    this.#dropUpTo(Number.POSITIVE_INFINITY)
    return rest
  }

  get #aheadBytes(): number {
    if (!this.#isEncrypted) return PLAIN_BYTES
    return this.#memory.budget.isShort ? TLS_RECORD_BYTES : ENCRYPTED_BYTES_MAX
  }

  #finishFirst(): void {
    const { shared } = this.#waiting.shift()!
    this.#offset = 0
    if (shared === null) return
    this.#sending.push({ shared, end: this.#writtenBytes })
    this.#sendingBytes += shared.length
  }

  #dropUpTo(sentBytes: number): void {
    while (this.#sending.length > 0 && this.#sending.peek()!.end <= sentBytes) {
      const { shared } = this.#sending.shift()!
      this.#sendingBytes -= shared.length
      this.#memory.dropBytes(shared)
    }
  }
}
