import { Buffer } from 'node:buffer'
import { assert } from '../../../base/assert.ts'
import { nextMultiple } from '../../../base/time/next-multiple.ts'
import type { LinkMetrics } from './metrics.ts'
import type { LinkOptions } from './options.ts'
import { encodeWall, FRAME_HEADER_BYTES, type FramePacket, stampFrame } from './packet.ts'

/** An outgoing frame. `packet` starts with space reserved for the header. */
export interface OutFrame {
  packet: Buffer
  messages: number
  /** The monotonic time in ms at which the frame's first message was queued. */
  queuedMs: number
}

interface KeptFrame extends OutFrame {
  /**
   * The total bytes of all frame bodies queued on this RPC link, up to and including this frame. The frame may be sent
   * only once the peer's flow control limit has reached this total.
   */
  end: number
}

/**
 * If a peer may have restarted, this node pings it. This is how long to wait for the response, in ms, before treating
 * the connection as broken.
 */
const PROBE_MS_MAX = 1_000

/** The body size of a ping that tests the path. It fills at least one IP packet, even with jumbo frames. */
const PADDING_BYTES = 9_000

/** A link counts as idle while it has received at most this many frames since its last acknowledgement. */
const IDLE_FRAMES_MAX = 8

export type Verdict = 'deliver' | 'nothing' | 'violation'

/**
 * Reliable delivery and flow control for one end of an RPC link between two nodes. It numbers outgoing frames, keeps
 * them until they are acknowledged, and drops incoming duplicates. Each end tells the other how many bytes it may send
 * (its credit). After a reconnect, sending resumes after the last frame that the peer received.
 */
export class Flow {
  /**
   * Whether the peer is granted new flow control credit. It is set to false while this node has no buffer space for
   * responses, which stops the peer from sending more.
   */
  granting = true
  /**
   * The wall clock reading to attach to acknowledgement-only packets, so that the peer notices if this node's clock
   * jumps. If it is 0, no reading is attached.
   */
  wallMs = 0
  readonly #options: LinkOptions
  readonly #meters: LinkMetrics
  /**
   * The outgoing frames that are kept in memory: first those sent but not yet acknowledged, then those not yet sent.
   * The oldest has the sequence number `#first`.
   */
  readonly #kept: KeptFrame[] = []
  #head = 0
  #first = 1
  /** Sequence number of the last frame written to the current connection. */
  #written = 0
  /** The highest sequence number of a frame written so far, on the current connection or an earlier one. */
  #writtenMax = 0
  /**
   * The sequence number of the last frame queued before the connection last broke. Frames up to this one are flagged
   * `late`, so that the peer can drop requests that may have timed out.
   */
  #brokenAt = 0
  #queuedEnd = 0
  #ackedEnd = 0
  #peerCredit = 0
  #attached = false
  #seen = 0
  #receivedEnd = 0
  #consumedEnd = 0
  #credit: number
  /**
   * What this node last reported to the peer for flow control. `seen` is the last frame, `end` is the total number of bytes received by then, and
   * `credit` is the total that the peer was allowed to send.
   */
  readonly #advertised = { seen: 0, end: 0, credit: 0 }
  #ackDueMs = Number.POSITIVE_INFINITY
  #ackNow = false
  #lastReceivedMs = 0
  #pinged = false

  constructor(options: LinkOptions, meters: LinkMetrics) {
    assert(options.windowBytes >= 2 * options.frameBytesMax, 'The window must hold at least two frames')
    this.#options = options
    this.#meters = meters
    this.#credit = options.windowBytes
  }

  /** Sequence number of the last frame received from the peer. */
  get seen(): number {
    return this.#seen
  }

  get credit(): number {
    return this.#credit
  }

  /** Total body bytes of the link's outgoing frames that are unsent or unacknowledged. */
  get bufferedBytes(): number {
    return this.#queuedEnd - this.#ackedEnd
  }

  /** Returns the unsent and unacknowledged frames, oldest first. */
  kept(): readonly OutFrame[] {
    return this.#kept.slice(this.#head)
  }

  push(frame: OutFrame): void {
    this.#queuedEnd += frame.packet.length - FRAME_HEADER_BYTES
    this.#kept.push({ packet: frame.packet, messages: frame.messages, queuedMs: frame.queuedMs, end: this.#queuedEnd })
  }

  /**
   * Resumes the RPC link on a new connection. Returns false if `seen` is impossible: that frame was never sent, or the
   * peer has already acknowledged a later one.
   * @param seen the sequence number of the last frame that the peer has received
   * @param credit the total number of bytes that the peer allows this node to send
   */
  attach(seen: number, credit: number, nowMs: number): boolean {
    if (seen < this.#first - 1 || !this.#trim(seen)) return false
    this.#written = seen
    this.#peerCredit = Math.max(this.#peerCredit, credit)
    this.#attached = true
    this.#lastReceivedMs = nowMs
    this.#pinged = false
    // No separate acknowledgement is needed after a reconnect, because the handshake already carried the
    // acknowledgement and the flow control credit.
    this.#markAdvertised()
    return true
  }

  detach(): void {
    this.#attached = false
    this.#brokenAt = this.#first - 1 + this.#kept.length - this.#head
    this.#ackDueMs = Number.POSITIVE_INFINITY
    this.#ackNow = false
  }

  receive(frame: FramePacket, nowMs: number): Verdict {
    this.#lastReceivedMs = nowMs
    this.#pinged = false
    if (!this.#trim(frame.ack)) return 'violation'
    this.#peerCredit = Math.max(this.#peerCredit, frame.credit)
    if (frame.ping) this.#ackNow = true
    if (frame.number === 0) return 'nothing'
    if (frame.number <= this.#seen) {
      this.#meters.framesDuplicate++
      return 'nothing'
    }
    const end = this.#receivedEnd + frame.body.length
    if (frame.number !== this.#seen + 1 || end > this.#credit) return 'violation'
    this.#seen = frame.number
    this.#receivedEnd = end
    this.#meters.framesReceived++
    this.#meters.bytesReceived += frame.body.length
    if (end - this.#advertised.end >= this.#options.windowBytes / 4) this.#ackNow = true
    else this.#scheduleAck(nowMs)
    return 'deliver'
  }

  /**
   * Records that `bytes` of the received data have been processed. Flow control then allows the peer to send that many
   * more.
   */
  consumed(bytes: number, nowMs: number): void {
    this.#consumedEnd += bytes
    assert(this.#consumedEnd <= this.#receivedEnd, 'More was consumed than received')
    this.#grant(nowMs)
  }

  /** Appends the packets that can be sent now to `writes`. */
  take(writes: Buffer[], nowMs: number, ping = false): void {
    if (!this.#attached) return
    this.#grant(nowMs)
    for (;;) {
      const frame = this.#kept[this.#head + this.#written + 1 - this.#first]
      if (frame === undefined || frame.end > this.#peerCredit) break
      this.#written++
      this.#stamp(frame.packet, this.#written, false, this.#written <= this.#brokenAt)
      writes.push(frame.packet)
      this.#countWritten(frame, nowMs)
    }
    if (!ping && !this.#ackNow && nowMs < this.#ackDueMs) return
    const packet = Buffer.alloc(FRAME_HEADER_BYTES)
    this.#stamp(packet, 0, ping, false)
    writes.push(this.wallMs === 0 ? packet : Buffer.concat([packet, encodeWall(this.wallMs)]))
    this.#meters.acksAlone++
  }

  /**
   * Checks the keepalive of an RPC connection. Returns `ping` if the node that opened the connection should now ping
   * its peer, and `broken` if the peer has been silent for too long.
   */
  check(nowMs: number): 'fine' | 'ping' | 'broken' {
    const { keepaliveMs, silenceMsMax } = this.#options
    const plannedMs = this.#lastReceivedMs + (this.#pinged ? silenceMsMax : keepaliveMs)
    if (nowMs - plannedMs > keepaliveMs) {
      // This check is late, so this process was stalled and the peer may not be at fault. Its packets may still be
      // unread, because timers run before socket reads. Restart the keepalive timeout instead of declaring the
      // connection broken.
      this.#lastReceivedMs = nowMs - keepaliveMs
      this.#pinged = false
    }
    const silentMs = nowMs - this.#lastReceivedMs
    if (silentMs >= silenceMsMax) return 'broken'
    if (silentMs < keepaliveMs || this.#pinged) return 'fine'
    this.#pinged = true
    return 'ping'
  }

  /**
   * Pings the peer immediately and shortens the silence timeout, because it may have restarted without closing the
   * connection.
   */
  probe(writes: Buffer[], nowMs: number): void {
    this.#lastReceivedMs = Math.min(this.#lastReceivedMs, nowMs + PROBE_MS_MAX - this.#options.silenceMsMax)
    this.#pinged = true
    this.take(writes, nowMs, true)
  }

  /** Sends a ping that arrives only if the path carries full-sized packets. Every release ignores the body of a ping. */
  probePath(writes: Buffer[]): void {
    const packet = Buffer.alloc(FRAME_HEADER_BYTES + PADDING_BYTES)
    this.#stamp(packet, 0, true, false)
    writes.push(packet)
  }

  /** True if the peer should have acknowledged a ping or a frame by now. */
  isOverdue(nowMs: number): boolean {
    if (this.#pinged || this.isStalled(nowMs)) return true
    return this.#written >= this.#first && nowMs - this.#kept[this.#head]!.queuedMs >= this.#options.keepaliveMs
  }

  /** True if frames are unacknowledged and the peer has been silent for a second or more. */
  isStalled(nowMs: number): boolean {
    return this.bufferedBytes > 0 && nowMs - this.#lastReceivedMs >= PROBE_MS_MAX
  }

  /**
   * The time at which the timer of this RPC link must next fire. The caller then calls {@link take} to send a delayed
   * acknowledgement, or {@link check} to check the keepalive.
   */
  get wakeAtMs(): number {
    if (!this.#attached) return Number.POSITIVE_INFINITY
    const { keepaliveMs, silenceMsMax } = this.#options
    const last = this.#lastReceivedMs
    return Math.min(this.#ackDueMs, this.#pinged ? last + silenceMsMax : this.#postponed(last + keepaliveMs))
  }

  #grant(nowMs: number): void {
    if (!this.granting) return
    this.#credit = this.#consumedEnd + this.#options.windowBytes
    if (!this.#attached) return
    // Normally, the peer learns that it may send more from the next acknowledgement. Once a quarter of the receive
    // window has been freed, tell it immediately, because it may be blocked by flow control.
    if (this.#credit - this.#advertised.credit >= this.#options.windowBytes / 4) this.#ackNow = true
    else if (this.#credit > this.#advertised.credit) this.#scheduleAck(nowMs)
  }

  #scheduleAck(nowMs: number): void {
    const { ackDelayMs, idleAckDelayMs } = this.#options
    const isIdle = idleAckDelayMs !== undefined && this.#seen - this.#advertised.seen <= IDLE_FRAMES_MAX
    this.#ackDueMs = Math.min(this.#ackDueMs, isIdle ? this.#postponed(nowMs + idleAckDelayMs) : nowMs + ackDelayMs)
  }

  #postponed(atMs: number): number {
    const { idleStepMs } = this.#options
    return idleStepMs === undefined ? atMs : nextMultiple(atMs, idleStepMs)
  }

  #stamp(packet: Buffer, number: number, ping: boolean, late: boolean): void {
    const bodyBytes = packet.length - FRAME_HEADER_BYTES
    stampFrame(packet, 0, { number, ack: this.#seen, credit: this.#credit, ping, late, bodyBytes })
    this.#markAdvertised()
  }

  #markAdvertised(): void {
    this.#advertised.seen = this.#seen
    this.#advertised.end = this.#receivedEnd
    this.#advertised.credit = this.#credit
    this.#ackNow = false
    this.#ackDueMs = Number.POSITIVE_INFINITY
  }

  #countWritten(frame: KeptFrame, nowMs: number): void {
    const meters = this.#meters
    meters.framesSent++
    meters.bytesSent += frame.packet.length
    if (this.#written <= this.#writtenMax) {
      meters.framesResent++
      return
    }
    this.#writtenMax = this.#written
    meters.queueSeconds.observe((nowMs - frame.queuedMs) / 1_000)
  }

  /**
   * Releases the frames up to `number`, which the peer has acknowledged. Returns false if that frame was never sent.
   */
  #trim(number: number): boolean {
    if (number > this.#writtenMax) return false
    while (this.#first <= number) {
      const frame = this.#kept[this.#head]!
      this.#ackedEnd = frame.end
      this.#kept[this.#head++] = RELEASED
      this.#first++
    }
    if (this.#head > 64 && this.#head * 2 > this.#kept.length) {
      this.#kept.splice(0, this.#head)
      this.#head = 0
    }
    return true
  }
}

const RELEASED: KeptFrame = { packet: Buffer.alloc(0), messages: 0, queuedMs: 0, end: 0 }
