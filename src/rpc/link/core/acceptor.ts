import { Buffer } from 'node:buffer'
import { unreachable } from '../../../base/assert.ts'
import type { ClockSample } from '../../../cluster/time/cluster-clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { DiscardReason, LinkKind } from '../../contract.ts'
import { type ClockVerdict, checkClockSkew } from './clock-skew.ts'
import { Flow, type OutFrame } from './flow.ts'
import { type Authenticator, transcript } from './handshake.ts'
import type { LinkMetrics } from './metrics.ts'
import type { LinkOptions } from './options.ts'
import {
  type FramePacket,
  type HelloPacket,
  LINK_VERSION,
  type Packet,
  type PacketCodec,
  type RefusalReason,
  type SealedTerms,
  type Terms,
} from './packet.ts'

export interface AcceptorOptions {
  /**
   * The options of the node-to-node connections, for each traffic class (such as Raft or bulk). The nodes that connect
   * must use the same options.
   */
  links: { readonly [Kind in LinkKind]: LinkOptions }
  meters: { readonly [Kind in LinkKind]: LinkMetrics }
  cluster: string
  node: NodeId
  incarnation: number
  authenticator: Authenticator
  codec: PacketCodec
  /** Maximum number of connections that have not authenticated yet. Above it, the oldest of them is closed. */
  unauthenticatedMax: number
  /**
   * Maximum number of RPC sessions (state that survives reconnects) that other nodes may hold with this node. Only
   * authenticated peers can create one.
   */
  sessionsMax: number
  /** The peers whose release is too old. Default: none. */
  refused?: ReadonlySet<string>
}

/**
 * An RPC session that another node has opened; it survives reconnects. The driver uses this object as the key for its
 * own per-session state.
 */
export interface AcceptedSession {
  readonly peer: NodeId
  readonly incarnation: number
  readonly kind: LinkKind
  readonly id: number
  /** The bytes of frame bodies that are buffered for the peer because it has not acknowledged them yet. */
  readonly bufferedBytes: number
}

export type AcceptorInput =
  /** A peer has opened a connection to this node. `connection` is a unique number that the driver assigns to it. */
  | { type: 'accepted'; connection: number }
  | { type: 'packet'; connection: number; bytes: Buffer }
  | { type: 'closed'; connection: number }
  | { type: 'frame'; session: AcceptedSession; frame: OutFrame }
  | { type: 'consumed'; session: AcceptedSession; bytes: number }
  | { type: 'tick' }
  /** Drops all RPC sessions of a node that was removed from the cluster. */
  | { type: 'forget'; peer: NodeId }

/**
 * The output of the state machine for incoming links: I/O and notifications that its driver must perform, in the order
 * of these fields.
 */
export interface AcceptorReady {
  writes: { connection: number; bytes: Buffer }[]
  /** The incoming RPC connections that have just authenticated. */
  proven: number[]
  /** The connections to close once their pending packets have been written. */
  hangUps: number[]
  lost: { session: AcceptedSession; reason: DiscardReason; frames: readonly OutFrame[] }[]
  /** The results of comparing this node's wall clock with those of authenticated peers. */
  clocks: { peer: NodeId; verdict: ClockVerdict }[]
  /**
   * The payloads received from peers, in order. `late` is true if a broken connection delayed one. The caller must
   * report each payload as `consumed` after processing it, so that flow control lets the peer send more.
   */
  bodies: { session: AcceptedSession; body: Buffer; late: boolean }[]
}

class Session implements AcceptedSession {
  readonly peer: NodeId
  readonly incarnation: number
  readonly kind: LinkKind
  readonly id: number
  readonly flow: Flow
  connection: number | null = null

  constructor(hello: HelloPacket, id: number, flow: Flow) {
    this.peer = hello.node as NodeId
    this.incarnation = hello.incarnation
    this.kind = hello.kind
    this.id = id
    this.flow = flow
  }

  get bufferedBytes(): number {
    return this.flow.bufferedBytes
  }
}

interface PendingHandshake {
  phase: 'silent' | 'challenged'
  deadlineMs: number
  packet: HelloPacket | null
  hello: Buffer
  challenge: Buffer
  challengedMs: number
}

/**
 * The state machine for the RPC connections that other nodes open to this node. It authenticates each connection and
 * attaches it to a session, which is the state that survives reconnects. A session ends when the peer restarts, no
 * longer has the session, or is removed from the cluster.
 */
export class Acceptor {
  readonly #options: AcceptorOptions
  readonly #handshakes = new Map<number, PendingHandshake>()
  readonly #connections = new Map<number, Session>()
  /**
   * The RPC sessions that other nodes have opened with this node, by node id and then by traffic class (such as Raft or
   * bulk). A session is the state that survives reconnects.
   */
  readonly #sessions = new Map<NodeId, Map<LinkKind, Session>>()
  #ready: AcceptorReady = emptyReady()
  #wakeAtMs = Number.POSITIVE_INFINITY
  #wallMs = 0
  #time: ClockSample | undefined

  constructor(options: AcceptorOptions) {
    this.#options = options
  }

  /** The time by which the driver must next send a `tick` input. */
  get wakeAtMs(): number {
    return this.#wakeAtMs
  }

  /** Number of authenticated RPC connections from other nodes. */
  get openConnections(): number {
    return this.#connections.size
  }

  /**
   * Applies one input to the state machine for incoming RPC links.
   * @param wallMs the wall clock in ms since 1970, or 0 to skip the clock comparison with peers
   * @param time the time on the clock that the cluster's nodes share, if this node has one
   */
  step(input: AcceptorInput, nowMs: number, wallMs = 0, time?: ClockSample): void {
    this.#wallMs = wallMs
    this.#time = time
    switch (input.type) {
      case 'accepted':
        this.#accept(input.connection, nowMs)
        break
      case 'packet':
        this.#packet(input.connection, input.bytes, nowMs)
        break
      case 'closed':
        this.#closed(input.connection)
        break
      case 'frame':
        if (this.#isCurrent(input.session)) this.#push(input.session, input.frame, nowMs)
        break
      case 'consumed':
        if (this.#isCurrent(input.session)) {
          input.session.flow.consumed(input.bytes, nowMs)
          this.#flush(input.session, nowMs)
        }
        break
      case 'tick':
        this.#tick(nowMs)
        break
      case 'forget':
        this.#forget(input.peer, 'incarnation-gone')
        break
      default:
        unreachable(input)
    }
  }

  /** Returns the actions that the driver must perform as a result of the inputs so far, and clears them. */
  ready(): AcceptorReady {
    const ready = this.#ready
    this.#ready = emptyReady()
    return ready
  }

  #accept(connection: number, nowMs: number): void {
    // Close the oldest unauthenticated connection instead of refusing the new one. A real node authenticates quickly,
    // while idle connections would otherwise hold all slots.
    const oldest = this.#handshakes.keys().next()
    if (this.#handshakes.size >= this.#options.unauthenticatedMax) this.#refuse(oldest.value!, 'busy')
    const deadlineMs = nowMs + this.#options.links.bulk.handshakeMsMax
    this.#handshakes.set(connection, {
      phase: 'silent',
      deadlineMs,
      packet: null,
      hello: NOTHING,
      challenge: NOTHING,
      challengedMs: 0,
    })
    this.#wakeAtMs = Math.min(this.#wakeAtMs, deadlineMs)
  }

  #packet(connection: number, bytes: Buffer, nowMs: number): void {
    const session = this.#connections.get(connection)
    const handshake = this.#handshakes.get(connection)
    if (session === undefined && handshake === undefined) return
    const packet = this.#options.codec.decodePacket(bytes)
    if (session !== undefined) this.#frame(session, packet, nowMs)
    else if (packet?.type === 'hello' && handshake!.phase === 'silent') {
      this.#challenge(connection, handshake!, packet, bytes)
      handshake!.challengedMs = nowMs
    } else if (packet?.type === 'proof' && handshake!.phase === 'challenged') {
      this.#admit(connection, handshake!, packet, nowMs)
    } else this.#violation(connection, handshake!.packet?.kind ?? 'bulk')
  }

  #frame(session: Session, packet: Packet | null, nowMs: number): void {
    const verdict = packet?.type === 'frame' ? session.flow.receive(packet, nowMs) : 'violation'
    if (verdict === 'violation') {
      this.#violation(session.connection!, session.kind)
      return
    }
    if (verdict === 'deliver') {
      const { body, late } = packet as FramePacket
      this.#ready.bodies.push({ session, body, late })
    }
    this.#flush(session, nowMs)
  }

  #challenge(connection: number, handshake: PendingHandshake, hello: HelloPacket, bytes: Buffer): void {
    const { cluster, node, incarnation, authenticator } = this.#options
    if (hello.version !== LINK_VERSION) this.#refuse(connection, 'version')
    else if (hello.cluster !== cluster) this.#refuse(connection, 'wrong-cluster')
    else if (hello.target !== node) this.#refuse(connection, 'wrong-node')
    else {
      handshake.phase = 'challenged'
      handshake.packet = hello
      handshake.hello = Buffer.from(bytes)
      const nonce = authenticator.nonce()
      handshake.challenge = this.#options.codec.encodeChallenge({
        node,
        incarnation,
        nonce,
        wallMs: this.#wallMs,
        time: this.#time,
      })
      this.#ready.writes.push({ connection, bytes: handshake.challenge })
    }
  }

  #admit(connection: number, handshake: PendingHandshake, proof: SealedTerms, nowMs: number): void {
    const hello = handshake.packet!
    const { authenticator } = this.#options
    const signed = transcript('initiator', handshake.hello, handshake.challenge, proof.terms)
    if (!authenticator.verify(signed, proof.proof)) {
      this.#refuse(connection, 'not-authenticated')
      return
    }
    if (this.#options.refused?.has(hello.node)) {
      this.#refuse(connection, 'version')
      return
    }
    const offer = this.#options.codec.decodeTerms(proof.terms)
    if (offer === null) {
      this.#violation(connection, hello.kind)
      return
    }
    const clock = checkClockSkew({ wallMs: this.#wallMs, time: this.#time }, offer, nowMs - handshake.challengedMs)
    this.#ready.clocks.push({ peer: hello.node as NodeId, verdict: clock })
    if (!clock.agree) {
      this.#refuse(connection, 'clock')
      return
    }
    const session = this.#sessionFor(connection, hello, offer)
    if (session === null) return
    this.#handshakes.delete(connection)
    const established = session !== 'unknown'
    if (established && !this.#attach(connection, session, offer, nowMs)) {
      this.#violation(connection, session.kind)
      return
    }
    const { seen, credit } = established ? session.flow : { seen: 0, credit: 0 }
    const terms = this.#options.codec.encodeTerms({ session: offer.session, seen, credit, established, wallMs: 0 })
    const answer = authenticator.prove(transcript('acceptor', handshake.hello, handshake.challenge, terms))
    this.#ready.writes.push({ connection, bytes: this.#options.codec.encodeSealed('welcome', terms, answer) })
    if (established) this.#flush(session, nowMs)
    else this.#ready.hangUps.push(connection)
  }

  /**
   * Finds or creates the RPC session that a connecting peer asks for. Sessions survive reconnects. Returns `unknown` if
   * the peer must discard its session, and null if the connection is refused.
   */
  #sessionFor(connection: number, hello: HelloPacket, offer: Terms): Session | 'unknown' | null {
    const peer = hello.node as NodeId
    const sessions = this.#sessions.get(peer)
    const existing = sessions?.values().next().value
    if (existing !== undefined && hello.incarnation < existing.incarnation) return this.#refuse(connection, 'stale')
    if (existing !== undefined && hello.incarnation > existing.incarnation) this.#forget(peer, 'incarnation-gone')
    const known = this.#sessions.get(peer)?.get(hello.kind)
    if (known?.id === offer.session) return known
    if (offer.established) return 'unknown'
    if (known !== undefined) this.#dropSession(known, 'session-lost')
    if (this.#sessionCount() >= this.#options.sessionsMax) return this.#refuse(connection, 'busy')
    const flow = new Flow(this.#options.links[hello.kind], this.#options.meters[hello.kind])
    const session = new Session(hello, offer.session, flow)
    const kinds = this.#sessions.getOrInsert(peer, new Map())
    kinds.set(hello.kind, session)
    return session
  }

  #attach(connection: number, session: Session, offer: Terms, nowMs: number): boolean {
    const older = session.connection
    if (!session.flow.attach(offer.seen, offer.credit, nowMs)) return false
    if (older !== null) {
      this.#connections.delete(older)
      this.#ready.hangUps.push(older)
    }
    session.connection = connection
    this.#connections.set(connection, session)
    this.#ready.proven.push(connection)
    this.#options.meters[session.kind].connectionsOpened++
    return true
  }

  #push(session: Session, frame: OutFrame, nowMs: number): void {
    session.flow.push(frame)
    this.#flush(session, nowMs)
  }

  #flush(session: Session, nowMs: number): void {
    const connection = session.connection
    // Flow control: let the peer send more requests only while the buffer for the responses to it is at most half full.
    // The node that opened the connection has no such rule, because two nodes that wait for each other could deadlock.
    session.flow.granting = session.flow.bufferedBytes * 2 <= this.#options.links[session.kind].bufferBytesMax
    if (connection === null) return
    const writes: Buffer[] = []
    session.flow.wallMs = this.#wallMs
    session.flow.take(writes, nowMs)
    for (const bytes of writes) this.#ready.writes.push({ connection, bytes })
    this.#wakeAtMs = Math.min(this.#wakeAtMs, session.flow.wakeAtMs)
  }

  #tick(nowMs: number): void {
    this.#wakeAtMs = Number.POSITIVE_INFINITY
    for (const [connection, handshake] of this.#handshakes) {
      if (handshake.deadlineMs <= nowMs) this.#hangUp(connection)
      else this.#wakeAtMs = Math.min(this.#wakeAtMs, handshake.deadlineMs)
    }
    for (const [connection, session] of this.#connections) {
      // A long silence means that the connection is broken, because the peer that opened it sends keepalive pings even
      // when it is idle.
      if (session.flow.check(nowMs) === 'broken') this.#hangUp(connection)
      else this.#flush(session, nowMs)
    }
  }

  #forget(peer: NodeId, reason: DiscardReason): void {
    for (const session of this.#sessions.get(peer)?.values() ?? []) this.#dropSession(session, reason)
    this.#sessions.delete(peer)
  }

  #dropSession(session: Session, reason: DiscardReason): void {
    if (session.connection !== null) this.#hangUp(session.connection)
    this.#sessions.get(session.peer)?.delete(session.kind)
    this.#options.meters[session.kind].sessionsLost++
    this.#ready.lost.push({ session, reason, frames: session.flow.kept() })
  }

  #refuse(connection: number, reason: RefusalReason): null {
    this.#options.meters.bulk.refusals++
    this.#ready.writes.push({ connection, bytes: this.#options.codec.encodeRefusal(reason) })
    this.#hangUp(connection)
    return null
  }

  #violation(connection: number, kind: LinkKind): void {
    this.#options.meters[kind].violations++
    this.#hangUp(connection)
  }

  #hangUp(connection: number): void {
    this.#closed(connection)
    this.#ready.hangUps.push(connection)
  }

  #closed(connection: number): void {
    this.#handshakes.delete(connection)
    const session = this.#connections.get(connection)
    if (session === undefined) return
    this.#connections.delete(connection)
    this.#options.meters[session.kind].connectionsBroken++
    session.connection = null
    session.flow.detach()
  }

  #isCurrent(session: AcceptedSession): session is Session {
    return this.#sessions.get(session.peer)?.get(session.kind) === session
  }

  #sessionCount(): number {
    let count = 0
    for (const kinds of this.#sessions.values()) count += kinds.size
    return count
  }
}

const NOTHING = Buffer.alloc(0)

function emptyReady(): AcceptorReady {
  return { writes: [], proven: [], hangUps: [], lost: [], clocks: [], bodies: [] }
}
