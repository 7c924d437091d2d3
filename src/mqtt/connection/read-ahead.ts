import { Fifo } from '../../base/collections/fifo.ts'
import {
  type Disconnect,
  decodePacket,
  FRAME_MORE,
  FRAME_READY,
  FrameReader,
  isPingreq,
  PACKET,
  type ProtocolVersion,
  REASON,
} from '../codec/index.ts'

const PAGE_BYTES_MAX = 16 * 1024
const NO_PAGE = Buffer.alloc(0)

/**
 * The packets that a connection has read while it could not handle them, without their pings. They are kept as bytes, so
 * that they later take the hot path.
 */
export class ReadAhead {
  /** The pings that were taken out, and have no response yet. */
  pings = 0
  /** True once one of its pings was answered. */
  isAnswered = false
  /** True once a DISCONNECT or an invalid frame was read. Nothing is taken after that. */
  hasEnded = false
  /** That DISCONNECT, if it was well-formed. */
  disconnect: Disconnect | null = null
  /** True until the bound is reached. A rate that begins a new pause for each packet must not stop the reads before that. */
  wantsMore = false
  /** The bytes that were read and do not count against the client's rate yet. They do once they are handled. */
  uncharged = 0
  /** Further packets are skipped once this many bytes are kept. */
  bytesMax = Number.POSITIVE_INFINITY
  readonly #version: ProtocolVersion
  /** The sums that these bytes count towards: the process's and the tenant's. */
  readonly #totals: readonly { readAheadBytes: number }[]
  readonly #reader = new FrameReader(Number.POSITIVE_INFINITY)
  readonly #pages = new Fifo<Buffer>()
  #page = NO_PAGE
  #pageUsed = 0
  #pagedBytes = 0
  /** The numbers of publishes that were skipped or discarded, by QoS. */
  #skipped = [0, 0, 0]

  constructor(version: ProtocolVersion, totals: readonly { readAheadBytes: number }[]) {
    this.#version = version
    this.#totals = totals
  }

  get bytes(): number {
    return this.#pagedBytes + this.#reader.bufferedBytes
  }

  /** True if the input ended with a DISCONNECT that discards the will. */
  get isDisconnected(): boolean {
    return this.disconnect?.reasonCode === REASON.SUCCESS
  }

  /** Takes the complete frames from the socket's reader. That keeps an invalid one, to report it in its turn. */
  take(reader: FrameReader): void {
    while (!this.hasEnded) {
      const status = reader.next()
      if (status === FRAME_MORE) return
      this.hasEnded = status !== FRAME_READY
      if (!this.hasEnded) this.#takeFrame(reader)
    }
    reader.retain()
  }

  /** Returns a reader whose current frame is the oldest packet, which its handler may push back. Null if there is none. */
  next(): FrameReader | null {
    if (!this.#reader.pending()) {
      if (this.#pages.length === 0) this.#endPage()
      const page = this.#pages.shift()
      if (page === undefined) return null
      this.#count(-page.length)
      this.#reader.push(page)
    }
    this.#reader.next()
    return this.#reader
  }

  /** Returns the uncharged bytes that are no longer kept, and counts them as charged. */
  takeCharge(): number {
    const charge = Math.max(0, this.uncharged - this.bytes)
    this.uncharged -= charge
    return charge
  }

  /** Drops what is kept, and keeps nothing further. */
  discard(): void {
    this.bytesMax = 0
    while (this.next() !== null) this.#skip(this.#reader.first)
  }

  /** Returns how many publishes were skipped or discarded since the last call, by QoS. */
  takeSkipped(): number[] {
    const skipped = this.#skipped
    this.#skipped = [0, 0, 0]
    return skipped
  }

  #takeFrame({ buffer, first, start, body, end }: FrameReader): void {
    if (body - start === 2 && isPingreq(first, body, end)) return void this.pings++
    if (first >> 4 === PACKET.DISCONNECT) {
      const packet = decodePacket(buffer, first, body, end, this.#version, 'from-client')
      this.hasEnded = true
      if (packet.type === 'disconnect') this.disconnect = packet
    }
    if (this.bytes >= this.bytesMax) return this.#skip(first)
    const size = end - start
    if (this.#pageUsed + size > this.#page.length) {
      this.#endPage()
      this.#page = Buffer.allocUnsafeSlow(Math.max(size, Math.min(this.#pagedBytes, PAGE_BYTES_MAX)))
    }
    this.#pageUsed += buffer.copy(this.#page, this.#pageUsed, start, end)
    this.#count(size)
  }

  /** No packet may follow one that was skipped. */
  #skip(first: number): void {
    this.bytesMax = 0
    if (first >> 4 === PACKET.PUBLISH) this.#skipped[Math.min((first >> 1) & 3, 2)]!++
  }

  #endPage(): void {
    if (this.#pageUsed > 0) this.#pages.push(this.#page.subarray(0, this.#pageUsed))
    this.#page = NO_PAGE
    this.#pageUsed = 0
  }

  #count(bytes: number): void {
    this.#pagedBytes += bytes
    for (const total of this.#totals) total.readAheadBytes += bytes
  }
}
