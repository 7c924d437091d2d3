import { Buffer } from 'node:buffer'
import { assert, unreachable } from '../../../base/assert.ts'
import { backoffMs } from '../../../base/scheduling/backoff.ts'
import type { Random } from '../../../base/time/clock.ts'
import type { ClockSample } from '../../../cluster/time/cluster-clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { DiscardReason, LinkKind, LinkState } from '../../contract.ts'
import { CLOCK_SKEW_MS_MAX, type ClockVerdict, checkClockSkew, sharesTime } from './clock-skew.ts'
import { Flow, type OutFrame } from './flow.ts'
import { type Authenticator, transcript } from './handshake.ts'
import type { LinkMetrics } from './metrics.ts'
import type { LinkOptions } from './options.ts'
import {
  type ChallengePacket,
  type FramePacket,
  LINK_VERSION,
  type Packet,
  type PacketCodec,
  type SealedTerms,
} from './packet.ts'

export interface InitiatorOptions extends LinkOptions {
  cluster: string
  /** This node's id. `incarnation` is higher after each restart. */
  node: NodeId
  incarnation: number
  /** The node to connect to. */
  peer: NodeId
  kind: LinkKind
  random: Random
  authenticator: Authenticator
  codec: PacketCodec
  meters: LinkMetrics
}

/**
 * The inputs to the state machine of an outgoing RPC link. `connection` numbers the connection attempts, so that late
 * events of an earlier attempt can be ignored.
 */
export type InitiatorInput =
  | { type: 'frame'; frame: OutFrame }
  | { type: 'connected'; connection: number }
  | { type: 'packet'; connection: number; bytes: Buffer }
  | { type: 'closed'; connection: number }
  /**
   * Flow control: the driver has processed this many bytes of received frame bodies, so the peer may send that many
   * more.
   */
  | { type: 'consumed'; bytes: number }
  | { type: 'tick' }
  /**
   * Signals that the peer may be reachable again or may have restarted. The link then reconnects or pings without
   * waiting for its timer.
   */
  | { type: 'hint' }
  /**
   * Reports that the peer's process has restarted. The old process had an incarnation number of at most
   * `lastIncarnation`, so a link to a higher incarnation is not affected.
   */
  | { type: 'restarted'; lastIncarnation: number }
  /**
   * Reports that a caller has abandoned an RPC request, so a stalled connection to the peer should be replaced. Frames
   * resent on the new connection are flagged as `late`, so that the peer can drop requests that are no longer awaited.
   */
  | { type: 'resetIfStalled' }
  /** Ends the link, because the peer was removed or this node is closing. */
  | { type: 'close'; reason: DiscardReason }

/**
 * The output of the state machine for an outgoing link: I/O and notifications that its driver must perform, in the
 * order of these fields.
 */
export interface InitiatorReady {
  /**
   * The number of a connection to the peer that the caller must close, or null. Later inputs from that connection are
   * ignored.
   */
  hangUp: number | null
  /**
   * If not null, the driver must open a new connection to the peer, and label that connection's later inputs with this
   * number.
   */
  dial: number | null
  /** Packets to write to the current connection. */
  writes: Buffer[]
  /**
   * The payloads of the frames received from the peer, in order. The caller reports each as `consumed` after processing
   * it, so that the peer may send more.
   */
  bodies: Buffer[]
  /**
   * Set if unacknowledged frames can no longer be resent to the peer. `frames` lists them; they may or may not have
   * arrived. Later frames are sent in a new session.
   */
  lost: { reason: DiscardReason; frames: readonly OutFrame[] } | null
  /** The result of comparing the peer's clock with the local one, or null if this step made no comparison. */
  clock: ClockVerdict | null
  /** The new state of the RPC link to the peer, or null if it has not changed. */
  state: LinkState | null
}

type Phase = 'none' | 'dialling' | 'hello' | 'proof' | 'open'

interface Session {
  id: number
  /** True once the peer has accepted the handshake for this session between two nodes. No frame is sent before that. */
  established: boolean
  flow: Flow
}

/** Exists from the loss of a connection with overdue acknowledgements until the peer acknowledges a padded ping. */
interface PathCheck {
  /** The connections that have sent such a ping. */
  attempts: number
  /** Since when every handshake has succeeded, or null if the last one failed. */
  sinceMs: number | null
  isBlackHole: boolean
}

/**
 * The state machine for the dialling side of an RPC link to one peer. The link's session tracks unacknowledged frames,
 * so that they can be resent after a reconnect. The session is discarded only if the peer has restarted or has lost its
 * side of it.
 *
 * A handshake has only small packets, so it also succeeds on a path that drops large ones (an MTU black hole). After a
 * connection without progress, the link therefore counts as open only once data gets through.
 *
 * The state machine does no I/O and takes time as an argument, so a run can be replayed from its inputs.
 */
export class Initiator {
  #state: LinkState = 'idle'
  readonly #options: InitiatorOptions
  #session: Session
  /**
   * The retransmission state that this node proposes to use once the handshake completes. It is that of the previous
   * connection, or a new one if the peer has restarted.
   */
  #offer: Session
  #peerIncarnation: number | null = null
  #offeredIncarnation = 0
  #phase: Phase = 'none'
  #connection = 0
  #failures = 0
  #deadlineMs = Number.POSITIVE_INFINITY
  #hello: Buffer = NOTHING
  #challenge: Buffer = NOTHING
  /**
   * When this node sent the first packet of the handshake. The handshake compares the two nodes' clocks, and the
   * round-trip time bounds the error of that comparison.
   */
  #helloSentMs = 0
  #wallMs = 0
  #time: ClockSample | undefined
  #clock: ClockVerdict = { agree: true, aheadMs: 0, peer: { wallMs: 0 } }
  #pathCheck: PathCheck | null = null
  #closed = false
  #ready: InitiatorReady = emptyReady()

  constructor(options: InitiatorOptions) {
    assert(options.silenceMsMax >= 2 * options.keepaliveMs, 'silenceMsMax must be at least twice keepaliveMs')
    this.#options = options
    this.#session = this.#newSession()
    this.#offer = this.#session
  }

  get state(): LinkState {
    return this.#state
  }

  /** True if handshakes have succeeded for `silenceMsMax` or longer, but no data has got through. */
  get isBlackHole(): boolean {
    return this.#pathCheck?.isBlackHole === true
  }

  get bufferedBytes(): number {
    return this.#session.flow.bufferedBytes
  }

  /** The time by which the driver must next send a `tick` input. */
  get wakeAtMs(): number {
    return this.#phase === 'open' ? this.#session.flow.wakeAtMs : this.#deadlineMs
  }

  /**
   * Applies one input to the state machine of an outgoing RPC link.
   * @param wallMs the wall clock in ms since 1970, or 0 to skip the clock comparison with the peer
   * @param time a reading of the clock that is synchronized across the cluster, if this node has one
   */
  step(input: InitiatorInput, nowMs: number, wallMs = 0, time?: ClockSample): void {
    if (this.#closed) return
    this.#wallMs = wallMs
    this.#time = time
    switch (input.type) {
      case 'frame':
        this.#session.flow.push(input.frame)
        if (this.#state === 'idle') this.#dial(nowMs)
        break
      case 'connected':
        if (input.connection === this.#connection && this.#phase === 'dialling') this.#sendHello(nowMs)
        break
      case 'packet':
        if (input.connection === this.#connection)
          this.#packet(this.#options.codec.decodePacket(input.bytes), input.bytes, nowMs)
        break
      case 'closed':
        if (input.connection === this.#connection) this.#broken(nowMs, 'waiting')
        break
      case 'consumed':
        this.#session.flow.consumed(input.bytes, nowMs)
        break
      case 'tick':
        this.#tick(nowMs)
        break
      case 'hint':
        this.#failures = 0
        if (this.#phase === 'open') this.#session.flow.probe(this.#ready.writes, nowMs)
        else if (this.#state === 'waiting' || this.#state === 'refused') this.#dial(nowMs)
        break
      case 'restarted':
        this.#restarted(input.lastIncarnation, nowMs)
        break
      case 'resetIfStalled':
        this.#resetIfStalled(nowMs)
        break
      case 'close':
        this.#close(input.reason)
        return
      default:
        unreachable(input)
    }
    if (this.#phase === 'open') this.#session.flow.take(this.#ready.writes, nowMs)
  }

  /** Returns the actions that the driver must perform as a result of the inputs so far, and clears them. */
  ready(): InitiatorReady {
    const ready = this.#ready
    this.#ready = emptyReady()
    return ready
  }

  #tick(nowMs: number): void {
    if (this.#phase === 'open') {
      const verdict = this.#session.flow.check(nowMs)
      if (verdict === 'broken') this.#hangUp(nowMs, 'waiting')
      else if (verdict === 'ping') this.#session.flow.take(this.#ready.writes, nowMs, true)
    } else if (nowMs >= this.#deadlineMs) {
      if (this.#phase === 'none') this.#dial(nowMs)
      else this.#hangUp(nowMs, 'waiting')
    }
  }

  #resetIfStalled(nowMs: number): void {
    if (this.#phase !== 'open') this.#session.flow.detach()
    else if (this.#session.flow.isStalled(nowMs)) this.#hangUp(nowMs, 'waiting')
  }

  #dial(nowMs: number): void {
    this.#connection++
    this.#phase = 'dialling'
    this.#deadlineMs = nowMs + this.#options.handshakeMsMax
    this.#ready.dial = this.#connection
    this.#setState('connecting')
  }

  #sendHello(nowMs: number): void {
    const { cluster, node, incarnation, peer, kind, authenticator } = this.#options
    this.#phase = 'hello'
    this.#deadlineMs = nowMs + this.#options.handshakeMsMax
    this.#helloSentMs = nowMs
    this.#hello = this.#options.codec.encodeHello({
      version: LINK_VERSION,
      cluster,
      node,
      incarnation,
      target: peer,
      kind,
      nonce: authenticator.nonce(),
    })
    this.#ready.writes.push(this.#hello)
  }

  #packet(packet: Packet | null, bytes: Buffer, nowMs: number): void {
    if (packet?.type === 'refusal' && packet.reason === 'clock') this.#onClockSkew(nowMs)
    else if (packet?.type === 'refusal') this.#refused(nowMs)
    else if (packet?.type === 'frame' && this.#phase === 'open') this.#onFrame(packet, nowMs)
    else if (packet?.type === 'challenge' && this.#phase === 'hello') this.#onChallenge(packet, bytes, nowMs)
    else if (packet?.type === 'welcome' && this.#phase === 'proof') this.#onWelcome(packet, nowMs)
    else this.#violation(nowMs)
  }

  #onFrame(frame: FramePacket, nowMs: number): void {
    const { flow } = this.#session
    const { bufferedBytes } = flow
    const verdict = flow.receive(frame, nowMs)
    if (verdict === 'violation') return this.#violation(nowMs)
    if (verdict === 'deliver') this.#ready.bodies.push(frame.body)
    else if (this.#hasClockJumped(frame.wallMs)) return this.#hangUp(nowMs, 'waiting')
    if (this.#pathCheck === null) return
    // An acknowledgement follows the padded ping and all frames that the peer has resent, so it proves both directions.
    if (frame.number === 0 || flow.bufferedBytes < bufferedBytes) this.#pathCheck = null
    // Those frames take long on a slow link, so any of them opens it at the first attempt.
    if (this.#pathCheck === null || this.#pathCheck.attempts === 1) this.#setState('open')
  }

  #checkPath(check: PathCheck, nowMs: number): void {
    this.#session.flow.probePath(this.#ready.writes)
    check.attempts++
    check.sinceMs ??= nowMs
    check.isBlackHole = nowMs - check.sinceMs >= this.#options.silenceMsMax
    // Callers wait for a link that is connecting, but not for one in this state.
    if (check.isBlackHole) this.#setState('waiting')
  }

  /**
   * Answers the peer's handshake challenge with this node's proof of identity. The challenge could be forged, because
   * the peer is not authenticated yet, so an existing session with it must be kept.
   */
  #onChallenge(challenge: ChallengePacket, bytes: Buffer, nowMs: number): void {
    const known = this.#peerIncarnation
    if (challenge.node !== this.#options.peer || (known !== null && challenge.incarnation < known)) {
      this.#refused(nowMs)
      return
    }
    this.#challenge = Buffer.from(bytes)
    const own = { wallMs: this.#wallMs, time: this.#time }
    this.#clock = checkClockSkew(own, challenge, nowMs - this.#helloSentMs)
    this.#offeredIncarnation = challenge.incarnation
    this.#offer = known === null || challenge.incarnation === known ? this.#session : this.#newSession()
    const { id, flow, established } = this.#offer
    const terms = this.#options.codec.encodeTerms({
      session: id,
      seen: flow.seen,
      credit: flow.credit,
      established,
      ...own,
    })
    const proof = this.#options.authenticator.prove(transcript('initiator', this.#hello, this.#challenge, terms))
    this.#phase = 'proof'
    this.#deadlineMs = nowMs + this.#options.handshakeMsMax
    this.#ready.writes.push(this.#options.codec.encodeSealed('proof', terms, proof))
  }

  #onWelcome(welcome: SealedTerms, nowMs: number): void {
    const signed = transcript('acceptor', this.#hello, this.#challenge, welcome.terms)
    if (!this.#options.authenticator.verify(signed, welcome.proof)) {
      this.#refused(nowMs)
      return
    }
    if (!this.#clock.agree) {
      this.#onClockSkew(nowMs)
      return
    }
    this.#ready.clock = this.#clock
    const terms = this.#options.codec.decodeTerms(welcome.terms)
    if (terms === null || terms.session !== this.#offer.id) {
      this.#violation(nowMs)
      return
    }
    if (this.#offer !== this.#session) {
      this.#dropSession('incarnation-gone')
      this.#session = this.#offer
    }
    this.#peerIncarnation = this.#offeredIncarnation
    if (!terms.established) {
      this.#dropSession('session-lost')
      this.#session = this.#newSession()
      this.#failures = 0
      this.#hangUp(nowMs, 'waiting')
      this.#dial(nowMs)
    } else if (this.#session.flow.attach(terms.seen, terms.credit, nowMs)) {
      this.#session.established = true
      this.#phase = 'open'
      this.#failures = 0
      this.#options.meters.connectionsOpened++
      if (this.#pathCheck === null) this.#setState('open')
      else this.#checkPath(this.#pathCheck, nowMs)
    } else this.#violation(nowMs)
  }

  /**
   * Closes the connection to a peer whose clock differs too much from the local one. RPC callers then get the error for
   * an unreachable peer, not the one for a refused handshake.
   */
  #onClockSkew(nowMs: number): void {
    this.#options.meters.refusals++
    this.#ready.clock = { ...this.#clock, agree: false }
    this.#hangUp(nowMs, 'waiting')
  }

  /**
   * True if the peer's wall clock has diverged from the local one since the handshake, by more than a delayed packet
   * could explain. The link then reconnects to compare the clocks precisely.
   */
  #hasClockJumped(peerMs: number): boolean {
    if (peerMs === 0 || this.#wallMs === 0 || sharesTime(this.#time, this.#clock.peer.time)) return false
    return Math.abs(peerMs - this.#wallMs) > CLOCK_SKEW_MS_MAX + this.#options.silenceMsMax
  }

  #refused(nowMs: number): void {
    this.#options.meters.refusals++
    this.#hangUp(nowMs, 'refused')
  }

  #violation(nowMs: number): void {
    this.#options.meters.violations++
    this.#hangUp(nowMs, 'waiting')
  }

  #hangUp(nowMs: number, state: 'waiting' | 'refused'): void {
    this.#ready.hangUp = this.#connection
    this.#broken(nowMs, state)
  }

  #broken(nowMs: number, state: 'waiting' | 'refused'): void {
    if (this.#phase === 'none') return
    if (this.#phase === 'open') {
      this.#options.meters.connectionsBroken++
      if (this.#session.flow.isOverdue(nowMs)) this.#pathCheck ??= { attempts: 0, sinceMs: null, isBlackHole: false }
    } else {
      this.#options.meters.attemptsFailed++
      this.#pathCheck &&= { attempts: this.#pathCheck.attempts, sinceMs: null, isBlackHole: false }
    }
    this.#phase = 'none'
    this.#connection++
    this.#session.flow.detach()
    this.#ready.writes.length = 0
    const { backoffMsMin, backoffMsMax, random } = this.#options
    this.#deadlineMs = nowMs + backoffMs(++this.#failures, backoffMsMin, backoffMsMax, random)
    this.#setState(state)
  }

  #close(reason: DiscardReason): void {
    if (this.#phase !== 'none') this.#ready.hangUp = this.#connection
    this.#closed = true
    this.#phase = 'none'
    this.#deadlineMs = Number.POSITIVE_INFINITY
    this.#connection++
    this.#ready.dial = null
    this.#ready.writes.length = 0
    this.#dropSession(reason)
    this.#session = this.#newSession()
    this.#setState('idle')
  }

  /**
   * Discards the frames meant for the peer's old process as soon as the peer is known to have restarted. If this waited
   * for the next handshake, frames queued for the new process would be discarded too.
   */
  #restarted(lastIncarnation: number, nowMs: number): void {
    if (this.#peerIncarnation === null || this.#peerIncarnation > lastIncarnation) return
    if (this.#phase !== 'none') this.#hangUp(nowMs, 'waiting')
    this.#dropSession('incarnation-gone')
    this.#session = this.#newSession()
    this.#peerIncarnation = null
  }

  #dropSession(reason: DiscardReason): void {
    const frames = this.#session.flow.kept()
    this.#options.meters.sessionsLost++
    this.#ready.lost = { reason, frames }
  }

  #newSession(): Session {
    const { random, meters } = this.#options
    const id = 1 + random.below(0x4000_0000) * 0x10_0000 + random.below(0x10_0000)
    return { id, established: false, flow: new Flow(this.#options, meters) }
  }

  #setState(state: LinkState): void {
    if (state === this.#state) return
    this.#state = state
    this.#ready.state = state
  }
}

const NOTHING = Buffer.alloc(0)

function emptyReady(): InitiatorReady {
  return { hangUp: null, dial: null, writes: [], bodies: [], lost: null, clock: null, state: null }
}
