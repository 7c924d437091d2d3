import { nextMultiple } from '../../base/time/next-multiple.ts'
import { hashClaim, Rendezvous } from './hash.ts'
import type { ClientMessage } from './message.ts'

export interface ClaimantOptions {
  /**
   * Maximum time that a CONNECT waits for the node that checks its client id for duplicates. If that node has not
   * responded by then, the CONNECT is accepted anyway.
   */
  responseTimeoutMs: number
  /**
   * Interval in ms at which this node sends each other node a checksum of the client ids that it has registered there.
   * A mismatch reveals lost registry messages.
   */
  digestMs: number
  /**
   * How many connected client ids are checked per tick after a membership change. Each id is registered at the node
   * that it hashes to, so some must then move to another node.
   */
  sweepSlice: number
}

/**
 * The count and checksum of the connected client ids that this node has registered at the node `owner`. The two nodes
 * compare these to detect lost registrations.
 */
interface Claims {
  readonly owner: string
  count: number
  hash: number
}

interface LocalClaim<Token> {
  readonly token: Token
  time: number
  at: Claims | null
  /**
   * True while the connection's CONNECT waits for a response from the node that checks its client id for duplicates.
   */
  awaitsGrant: boolean
  requestedMs: number
  restamps: number
  closing: boolean
}

export interface ClaimantOutcome<Token> {
  granted(token: Token): void
  /**
   * Called when the cluster-wide client registry refuses a connection, because a later CONNECT with the same client id
   * was registered first.
   */
  refused(token: Token): void
  /**
   * Called when a later CONNECT with the same client id has taken over. The callback must close the old connection and
   * then release that connection's registration of the client id.
   */
  evicted(token: Token): void
}

type Emit = (to: string, message: ClientMessage) => void

/**
 * How often a CONNECT retries, with a later timestamp, to take its client id from a connection that appears newer. One
 * retry covers clock skew between nodes. More are needed only when several CONNECTs compete for the id.
 */
const RESTAMPS_MAX = 8

/**
 * Ensures that each client id on this node has only one connection in the whole cluster. It registers the id with the
 * node that the id hashes to, and that node detects duplicates.
 */
export class ClientClaimant<Token> {
  members = new Rendezvous([])
  readonly #options: ClaimantOptions
  readonly #emit: Emit
  readonly #outcome: ClaimantOutcome<Token>
  readonly #own = new Map<string, LocalClaim<Token>>()
  /**
   * The client id registrations whose CONNECT is still waiting for a response from the node responsible for that id.
   */
  readonly #awaitingGrant = new Map<string, LocalClaim<Token>>()
  readonly #claims = new Map<string, Claims>()
  #sweep: Iterator<[string, LocalClaim<Token>]> | null = null
  #sweepAgain = false
  #digestAtMs = 0

  constructor(options: ClaimantOptions, emit: Emit, outcome: ClaimantOutcome<Token>) {
    this.#options = options
    this.#emit = emit
    this.#outcome = outcome
  }

  get size(): number {
    return this.#own.size
  }

  /**
   * True while this node's client id registrations are being moved, because a membership change has assigned those ids
   * to other nodes.
   */
  get sweeping(): boolean {
    return this.#sweep !== null || this.#sweepAgain
  }

  /**
   * Sets the nodes that detect duplicate client ids. Each client id is assigned to one of them by its hash. All nodes
   * eventually use the same list.
   */
  setMembers(members: readonly string[]): void {
    this.members = new Rendezvous(members)
    for (const owner of this.#claims.keys()) if (!members.includes(owner)) this.#claims.delete(owner)
    this.#sweepAgain = true
    for (const [key, own] of this.#awaitingGrant) this.#place(key, own)
  }

  /**
   * Registers (claims) a new connection's client id at the node that the id hashes to.
   * @param time the hybrid logical clock timestamp of the CONNECT
   */
  claim(key: string, token: Token, time: number, nowMs: number): void {
    const earlier = this.#own.get(key)
    if (earlier !== undefined) this.#withdraw(key, earlier)
    const later = earlier === undefined ? time : Math.max(time, earlier.time + 1)
    const own = { token, time: later, at: null, awaitsGrant: true, requestedMs: nowMs, restamps: 0, closing: false }
    this.#own.set(key, own)
    this.#awaitingGrant.set(key, own)
    this.#place(key, own)
  }

  release(key: string, token: Token): void {
    const own = this.#own.get(key)
    if (own === undefined || own.token !== token) return
    this.#own.delete(key)
    this.#awaitingGrant.delete(key)
    this.#withdraw(key, own)
  }

  received(from: string, message: ClientMessage): void {
    if (message.type === 'resync') {
      this.#claims.delete(from)
      this.#emit(from, { type: 'reset' })
      this.#sweepAgain = true
      return
    }
    if (!('key' in message)) return
    const own = this.#own.get(message.key)
    if (own === undefined || own.time !== message.time || own.at?.owner !== from) return
    if (message.type === 'granted') this.#resolve(message.key, own, true)
    else if (message.type === 'close') this.#close(message.key, own)
    else if (message.type === 'behind') this.#restamp(message.key, own, message.by)
  }

  tick(nowMs: number): void {
    for (const [key, own] of this.#awaitingGrant) {
      if (nowMs - own.requestedMs >= this.#options.responseTimeoutMs) this.#resolve(key, own, true)
    }
    this.#moveSome()
    if (nowMs < this.#digestAtMs) return
    this.#digestAtMs = nextMultiple(nowMs, this.#options.digestMs)
    for (const owner of this.members.members) {
      const { count, hash } = this.#claims.get(owner) ?? { count: 0, hash: 0 }
      this.#emit(owner, { type: 'digest', count, hash })
    }
  }

  /** Whether a tick has nothing to do but send the digests. */
  get isIdle(): boolean {
    return this.#awaitingGrant.size === 0 && this.#sweep === null && !this.#sweepAgain
  }

  #resolve(key: string, own: LocalClaim<Token>, granted: boolean): void {
    if (!own.awaitsGrant) return
    own.awaitsGrant = false
    this.#awaitingGrant.delete(key)
    if (granted) this.#outcome.granted(own.token)
    else this.#outcome.refused(own.token)
  }

  #close(key: string, own: LocalClaim<Token>): void {
    if (own.closing) return
    own.closing = true
    if (own.awaitsGrant) this.#resolve(key, own, false)
    else this.#outcome.evicted(own.token)
  }

  #restamp(key: string, own: LocalClaim<Token>, by: number): void {
    // Another connection with the same client id has a later CONNECT timestamp. If our client still waits for its
    // CONNACK, it is really the newer one, so retry with a later timestamp. If it was already accepted after a timeout,
    // it may be the older one, so disconnect it.
    if (!own.awaitsGrant || ++own.restamps > RESTAMPS_MAX) return this.#close(key, own)
    this.#withdraw(key, own)
    own.time = by + 1
    this.#place(key, own)
  }

  /**
   * Duplicate client ids are detected by registering each id at the node that it hashes to. This sends the registration
   * to that node, unless it is already registered there.
   */
  #place(key: string, own: LocalClaim<Token>): void {
    const owner = this.members.ownerOf(key)
    const at = owner === null ? null : this.#claimsAt(owner)
    if (own.at === at && at !== null) return
    this.#withdraw(key, own)
    if (at === null) return
    own.at = at
    at.count++
    at.hash = (at.hash ^ hashClaim(key, own.time)) >>> 0
    this.#emit(at.owner, { type: 'claim', key, time: own.time, fresh: own.awaitsGrant })
  }

  #claimsAt(owner: string): Claims {
    let claims = this.#claims.get(owner)
    if (claims === undefined) this.#claims.set(owner, (claims = { owner, count: 0, hash: 0 }))
    return claims
  }

  #withdraw(key: string, own: LocalClaim<Token>): void {
    const { at } = own
    own.at = null
    // Ask the node that tracks this client id to unregister it. Skip that if the node has left the cluster, or has
    // already discarded all of this node's registrations.
    if (at === null || this.#claims.get(at.owner) !== at) return
    at.count--
    at.hash = (at.hash ^ hashClaim(key, own.time)) >>> 0
    this.#emit(at.owner, { type: 'withdraw', key, time: own.time })
  }

  #moveSome(): void {
    if (this.#sweepAgain) {
      this.#sweepAgain = false
      this.#sweep = this.#own.entries()
    }
    if (this.#sweep === null) return
    for (let i = 0; i < this.#options.sweepSlice; i++) {
      const next = this.#sweep.next()
      if (next.done) {
        this.#sweep = null
        return
      }
      this.#place(next.value[0], next.value[1])
    }
  }
}
