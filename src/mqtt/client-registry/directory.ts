import { hashClaim } from './hash.ts'
import type { ClientMessage } from './message.ts'

export interface ClientDirectoryOptions {
  /**
   * Maximum connected client ids that this node records to detect duplicates. Beyond it, connections are accepted
   * without being recorded.
   */
  claimsMax: number
  /** In a session takeover, the maximum time that the new CONNECT waits for the old connections to close. */
  closeMs: number
  /**
   * Interval in ms at which the request to close a taken-over connection is repeated, until its node confirms the
   * close.
   */
  closeRetryMs: number
  /**
   * Number of entries in the registry of connected client ids that are scanned per tick, to remove those of departed
   * nodes.
   */
  sweepSlice: number
}

/**
 * Summarizes the connected client ids that another node has registered here, as a count and a checksum. When that node
 * restarts, it gets a new summary.
 */
interface Claimant {
  readonly node: string
  readonly incarnation: number
  count: number
  hash: number
  /**
   * How many of this remote node's client ids could not be recorded, because the registry of connected clients was full
   * (`claimsMax`). While above zero, that node's checksum of its client ids cannot match ours, so a mismatch is
   * ignored.
   */
  unstored: number
  /**
   * True if this remote node's registrations of connected client ids are no longer valid. That happens when it
   * restarts, leaves the cluster, or asks for them to be discarded.
   */
  dead: boolean
}

interface Claim {
  readonly claimant: Claimant
  readonly time: number
  /**
   * True if this connection has already been granted its client id. A new CONNECT with the same id then always takes
   * over from it, regardless of their timestamps.
   */
  settled: boolean
  /** True while this connection's CONNECT waits for other connections with the same client id to close. */
  waits: boolean
  sinceMs: number
  notifiedMs: number
  /** Several connections can compete for one client id. They form a linked list, and this is the next one in it. */
  next: Claim | null
}

type Emit = (to: string, message: ClientMessage) => void

/**
 * Enforces one connection per client id across the cluster. Each client id is assigned to one node, where this class
 * records every connection that claims the id. The latest CONNECT timestamp wins, and the node id breaks ties. The
 * nodes of the losing connections are repeatedly asked to close them, until they confirm.
 */
export class ClientDirectory {
  claims = 0
  readonly #options: ClientDirectoryOptions
  readonly #emit: Emit
  readonly #claimants = new Map<string, Claimant>()
  readonly #byKey = new Map<string, Claim>()
  /** The client ids that more than one connection currently claims. */
  readonly #contested = new Set<string>()
  #sweep: Iterator<[string, Claim]> | null = null
  #hasVoidClaims = false

  constructor(options: ClientDirectoryOptions, emit: Emit) {
    this.#options = options
    this.#emit = emit
  }

  /**
   * Handles a message in which another node registers or withdraws the client ids of its connections. Returns false if
   * the message is outdated because the sender has restarted since.
   */
  received(node: string, incarnation: number, message: ClientMessage, nowMs: number): boolean {
    let claimant = this.#claimants.get(node)
    if (claimant !== undefined && incarnation < claimant.incarnation) return false
    if (claimant === undefined || incarnation > claimant.incarnation) claimant = this.#begin(node, incarnation, nowMs)
    switch (message.type) {
      case 'claim':
        this.#claim(claimant, message, nowMs)
        break
      case 'withdraw':
        this.#withdraw(claimant, message.key, message.time, nowMs)
        break
      case 'digest':
        if (claimant.unstored === 0 && (claimant.count !== message.count || claimant.hash !== message.hash)) {
          this.#emit(node, { type: 'resync' })
        }
        break
      case 'reset':
        this.#begin(node, incarnation, nowMs)
        break
      default:
    }
    return true
  }

  /**
   * Forgets the client ids that a departed node had registered as connected. If that node is in fact alive, its next
   * periodic checksum of those ids will not match, and it registers them again.
   */
  gone(node: string, nowMs: number): void {
    const claimant = this.#claimants.get(node)
    if (claimant === undefined) return
    this.#claimants.delete(node)
    this.#voidClaims(claimant, nowMs)
  }

  tick(nowMs: number): void {
    for (const key of this.#contested) this.#resolveConflict(key, nowMs)
    this.#clean()
  }

  /** Whether a tick has nothing to do. */
  get isIdle(): boolean {
    return this.#contested.size === 0 && this.#sweep === null && !this.#hasVoidClaims
  }

  #begin(node: string, incarnation: number, nowMs: number): Claimant {
    const earlier = this.#claimants.get(node)
    const claimant: Claimant = { node, incarnation, count: 0, hash: 0, unstored: 0, dead: false }
    this.#claimants.set(node, claimant)
    if (earlier !== undefined) this.#voidClaims(earlier, nowMs)
    return claimant
  }

  #voidClaims(claimant: Claimant, nowMs: number): void {
    claimant.dead = true
    this.#hasVoidClaims = true
    for (const key of this.#contested) this.#resolveConflict(key, nowMs)
  }

  #claim(claimant: Claimant, message: ClientMessage & { type: 'claim' }, nowMs: number): void {
    const { key, time, fresh } = message
    let claim = this.#find(claimant, key, time)
    if (claim === null) {
      if (this.claims >= this.#options.claimsMax) {
        claimant.unstored++
        if (fresh) this.#emit(claimant.node, { type: 'granted', key, time })
        return
      }
      claim = {
        claimant,
        time,
        settled: !fresh,
        waits: false,
        sinceMs: nowMs,
        notifiedMs: Number.NEGATIVE_INFINITY,
        next: null,
      }
      this.#add(key, claim)
    }
    const latest = this.#latest(key)!
    if (latest !== claim && fresh && latest.settled) {
      // This new CONNECT must take over from the established connection with the same client id, but has an older
      // timestamp, perhaps because of clock skew. Ask the new connection's node to retry with a later timestamp.
      claim.notifiedMs = nowMs
      this.#emit(claimant.node, { type: 'behind', key, time, by: latest.time })
      return
    }
    if (fresh && !claim.settled) claim.waits = true
    else if (fresh) this.#emit(claimant.node, { type: 'granted', key, time })
    this.#resolveConflict(key, nowMs)
  }

  /**
   * Resolves competing claims for one client id: closes all connections but the latest, and accepts the latest once
   * they have closed or the wait times out.
   */
  #resolveConflict(key: string, nowMs: number): void {
    this.#dropDead(key)
    const latest = this.#latest(key)
    if (latest === null) return
    let others = 0
    for (let claim = this.#byKey.get(key) ?? null; claim !== null; claim = claim.next) {
      if (claim === latest) continue
      others++
      if (nowMs - claim.notifiedMs < this.#options.closeRetryMs) continue
      claim.notifiedMs = nowMs
      claim.waits = false
      this.#emit(claim.claimant.node, { type: 'close', key, time: claim.time })
    }
    if (others === 0) this.#contested.delete(key)
    if (!latest.waits || (others > 0 && nowMs - latest.sinceMs < this.#options.closeMs)) return
    latest.waits = false
    latest.settled = true
    this.#emit(latest.claimant.node, { type: 'granted', key, time: latest.time })
  }

  #withdraw(claimant: Claimant, key: string, time: number, nowMs: number): void {
    const claim = this.#find(claimant, key, time)
    if (claim === null) {
      if (claimant.unstored > 0) claimant.unstored--
      return
    }
    this.#remove(key, claim)
    if (this.#contested.has(key)) this.#resolveConflict(key, nowMs)
  }

  #add(key: string, claim: Claim): void {
    const first = this.#byKey.get(key)
    if (first === undefined) this.#byKey.set(key, claim)
    else {
      claim.next = first.next
      first.next = claim
      this.#contested.add(key)
    }
    this.claims++
    claim.claimant.count++
    claim.claimant.hash = (claim.claimant.hash ^ hashClaim(key, claim.time)) >>> 0
  }

  #remove(key: string, gone: Claim): void {
    this.claims--
    gone.claimant.count--
    gone.claimant.hash = (gone.claimant.hash ^ hashClaim(key, gone.time)) >>> 0
    let before = this.#byKey.get(key)!
    if (before === gone) {
      if (gone.next === null) this.#byKey.delete(key)
      else this.#byKey.set(key, gone.next)
      return
    }
    while (before.next !== gone) before = before.next!
    before.next = gone.next
  }

  #find(claimant: Claimant, key: string, time: number): Claim | null {
    for (let claim = this.#byKey.get(key) ?? null; claim !== null; claim = claim.next) {
      if (claim.claimant === claimant && claim.time === time) return claim
    }
    return null
  }

  #latest(key: string): Claim | null {
    let latest: Claim | null = null
    for (let claim = this.#byKey.get(key) ?? null; claim !== null; claim = claim.next) {
      if (!claim.claimant.dead && (latest === null || isLater(claim, latest))) latest = claim
    }
    return latest
  }

  #dropDead(key: string): void {
    for (let claim = this.#byKey.get(key) ?? null; claim !== null; claim = claim.next) {
      if (claim.claimant.dead) this.#remove(key, claim)
    }
    if (!this.#byKey.has(key)) this.#contested.delete(key)
  }

  /**
   * Removes the client ids that departed nodes had registered here as connected. Each tick scans only a limited number
   * of entries.
   */
  #clean(): void {
    if (this.#sweep === null) {
      if (!this.#hasVoidClaims) return
      this.#hasVoidClaims = false
      this.#sweep = this.#byKey.entries()
    }
    for (let i = 0; i < this.#options.sweepSlice; i++) {
      const next = this.#sweep.next()
      if (next.done) {
        this.#sweep = null
        return
      }
      this.#dropDead(next.value[0])
    }
  }
}

function isLater(a: Claim, b: Claim): boolean {
  return a.time > b.time || (a.time === b.time && a.claimant.node > b.claimant.node)
}
