import { type ClaimantOptions, ClientClaimant } from './claimant.ts'
import { ClientDirectory, type ClientDirectoryOptions } from './directory.ts'
import type { ClientMessage } from './message.ts'

export interface RegistryOptions extends ClaimantOptions, ClientDirectoryOptions {}

export const REGISTRY: RegistryOptions = {
  responseTimeoutMs: 3_000,
  digestMs: 1_000,
  // How many connected client ids are checked per tick after a membership change, which can make another node
  // responsible for an id. At ten ticks per second, up to 25,000 ids per second can move.
  sweepSlice: 2_500,
  claimsMax: 2_000_000,
  closeMs: 1_500,
  closeRetryMs: 500,
}

/** Interval at which {@link ClientRegistry.tick} must be called. The registry has no timer of its own. */
export const TICK_MS = 100

/** What this node must do with its connections so that each client id has only one: accept, refuse or close them. */
export interface RegistryOutcomes<Token> {
  /** Connections that now hold their client id cluster-wide, so that their CONNECT can be accepted. */
  granted: Token[]
  /**
   * Connections whose CONNECT must be refused, because a later CONNECT has taken the same client id. The caller must
   * then call `release` for each.
   */
  refused: Token[]
  /**
   * Connections that must be closed with 0x8E (session taken over). After detaching such a connection's session, the
   * caller must release its client id in this registry.
   */
  evicted: Token[]
}

/**
 * One node's part of the cluster-wide registry that allows one connection per client id, as a pure state machine.
 *
 * Rendezvous hashing assigns each client id to one live node, its owner. The node that receives a CONNECT sends the
 * owner a claim with the CONNECT's timestamp. The latest claim wins, and is granted after the other connections are
 * closed. When membership changes, claims move to their new owners at a bounded rate, and conflicts are resolved there.
 * While nodes disagree about membership, a client id may have two connections.
 */
export class ClientRegistry<Token> {
  readonly #node: string
  readonly #incarnation: number
  readonly #claimant: ClientClaimant<Token>
  readonly #directory: ClientDirectory
  #outcomes: RegistryOutcomes<Token> = { granted: [], refused: [], evicted: [] }
  #messages = new Map<string, ClientMessage[]>()
  #members: readonly string[] = []
  #toSelf: ClientMessage[] = []
  /** Number of messages that were ignored because their sender has restarted since it sent them. */
  stale = 0

  /** @param incarnation the number of this node's current run, which increases with every start */
  constructor(node: string, incarnation: number, options: RegistryOptions = REGISTRY) {
    this.#node = node
    this.#incarnation = incarnation
    const emit = (to: string, message: ClientMessage) => this.#emit(to, message)
    this.#directory = new ClientDirectory(options, emit)
    this.#claimant = new ClientClaimant(options, emit, {
      granted: (token) => this.#outcomes.granted.push(token),
      refused: (token) => this.#outcomes.refused.push(token),
      evicted: (token) => this.#outcomes.evicted.push(token),
    })
  }

  /** Number of local connections whose client id is registered. */
  get held(): number {
    return this.#claimant.size
  }

  /**
   * The number of connections in the whole cluster whose client id this node manages. Hashing assigns each client id to
   * one managing node.
   */
  get owned(): number {
    return this.#directory.claims
  }

  get sweeping(): boolean {
    return this.#claimant.sweeping
  }

  /**
   * Sets the live members that serve clients, including this one.
   * @param owners those among them to which client ids are assigned
   */
  setMembers(members: readonly string[], nowMs: number, owners = members): void {
    for (const member of this.#members) if (!members.includes(member)) this.#directory.gone(member, nowMs)
    this.#members = members
    // A live member that is no longer an owner gets no more digests, so nothing else would remove its records.
    for (const former of this.#claimant.members.members) {
      if (members.includes(former) && !owners.includes(former)) this.#emit(former, { type: 'reset' })
    }
    this.#claimant.setMembers(owners)
    this.#deliverToSelf(nowMs)
  }

  /**
   * Requests exclusive use of a client id for a new connection. The outcome is `granted` or `refused`. It is available
   * immediately if this node is the one that manages the id and no other connection uses it.
   */
  claim(key: string, token: Token, time: number, nowMs: number): void {
    this.#claimant.claim(key, token, time, nowMs)
    this.#deliverToSelf(nowMs)
  }

  /**
   * Releases the client id that a closed connection had registered. Does nothing if a newer connection on this node has
   * taken the id.
   */
  release(key: string, token: Token, nowMs: number): void {
    this.#claimant.release(key, token)
    this.#deliverToSelf(nowMs)
  }

  /**
   * Handles another node's messages about which connection holds which client id.
   * @param incarnation the number of the sender's current run, which increases with every start
   */
  received(from: string, incarnation: number, messages: readonly ClientMessage[], nowMs: number): void {
    for (const message of messages) if (!this.#handle(from, incarnation, message, nowMs)) this.stale++
    this.#deliverToSelf(nowMs)
  }

  tick(nowMs: number): void {
    this.#claimant.tick(nowMs)
    this.#directory.tick(nowMs)
    this.#deliverToSelf(nowMs)
  }

  /** Whether the ticks have nothing to do but send the periodic digests, so that they may be less frequent. */
  get isIdle(): boolean {
    return this.#claimant.isIdle && this.#directory.isIdle
  }

  outcomes(): RegistryOutcomes<Token> {
    const outcomes = this.#outcomes
    this.#outcomes = { granted: [], refused: [], evicted: [] }
    return outcomes
  }

  get hasMessages(): boolean {
    return this.#messages.size > 0
  }

  /**
   * Returns and clears the outgoing messages, in order for each node. Delivery may be unreliable: periodic checksums
   * repair a loss within a few seconds.
   */
  messages(): Map<string, ClientMessage[]> {
    const messages = this.#messages
    this.#messages = new Map()
    return messages
  }

  #handle(from: string, incarnation: number, message: ClientMessage, nowMs: number): boolean {
    switch (message.type) {
      case 'claim':
      case 'withdraw':
      case 'digest':
      case 'reset':
        return this.#directory.received(from, incarnation, message, nowMs)
      default:
        this.#claimant.received(from, message)
        return true
    }
  }

  #emit(to: string, message: ClientMessage): void {
    if (to === this.#node) {
      this.#toSelf.push(message)
      return
    }
    const known = this.#messages.get(to)
    if (known === undefined) this.#messages.set(to, [message])
    else known.push(message)
  }

  /**
   * Handles the messages that this node has addressed to itself, as it does for the client ids that it manages. They
   * are handled synchronously and never use the network.
   */
  #deliverToSelf(nowMs: number): void {
    while (this.#toSelf.length > 0) {
      const messages = this.#toSelf
      this.#toSelf = []
      for (const message of messages) this.#handle(this.#node, this.#incarnation, message, nowMs)
    }
  }
}
