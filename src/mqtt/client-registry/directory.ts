import { hashClaim } from './hash.ts'
import type { ClientMessage } from './message.ts'

export interface ClientDirectoryOptions {
  /** Maximum client id claims that this node stores. Beyond it, connections are accepted without being recorded. */
  claimsMax: number
  /** Maximum time that a CONNECT waits for the connections it takes over to close. */
  closeMs: number
  /**
   * Interval in ms at which the request to close a taken-over connection is repeated, until its node confirms the
   * close.
   */
  againMs: number
  /** Number of client id claims that are scanned per tick to remove those of departed nodes. */
  sweepSlice: number
}

/** The count and checksum of the client ids that one incarnation of another node has claimed at this node. */
interface Claimant {
  readonly node: string
  readonly run: number
  count: number
  hash: number
  /**
   * Number of the node's claims that were not stored because of `claimsMax`. While it is above 0, the node's checksums
   * cannot match and are ignored.
   */
  unkept: number
  /**
   * True if the claiming node has restarted, left, or asked to discard its claims. All of its client id claims are then
   * void.
   */
  dead: boolean
}

interface Claim {
  readonly holder: Claimant
  readonly time: number
  /**
   * True if this node or a previous owner has granted the claim, so its connection is older than any CONNECT that
   * arrives now.
   */
  settled: boolean
  /** True while the claim's CONNECT waits for other connections with the same client id to close. */
  waits: boolean
  sinceMs: number
  toldMs: number
  /** The next claim for the same client id, in a linked list. */
  next: Claim | null
}

type Emit = (to: string, message: ClientMessage) => void

/**
 * The directory side of the client registry: records which connections claim the client ids that this node owns. Of
 * several claims for one id the latest wins, ordered by CONNECT timestamp and then by node id. The nodes of the others
 * are sent `close` until they withdraw their claims.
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
   * Handles a message from a node that claims client ids here. Returns false if it is from an earlier incarnation of
   * the sender.
   */
  received(node: string, run: number, message: ClientMessage, nowMs: number): boolean {
    let holder = this.#claimants.get(node)
    if (holder !== undefined && run < holder.run) return false
    if (holder === undefined || run > holder.run) holder = this.#begin(node, run, nowMs)
    switch (message.type) {
      case 'claim':
        this.#claim(holder, message, nowMs)
        break
      case 'withdraw':
        this.#withdraw(holder, message.key, message.time, nowMs)
        break
      case 'digest':
        if (holder.unkept === 0 && (holder.count !== message.count || holder.hash !== message.hash)) {
          this.#emit(node, { type: 'resync' })
        }
        break
      case 'reset':
        this.#begin(node, run, nowMs)
        break
      default:
    }
    return true
  }

  /**
   * Discards the client id claims of a node that has left. If the node is in fact alive, its next periodic checksum
   * will not match, and it sends them again.
   */
  gone(node: string, nowMs: number): void {
    const holder = this.#claimants.get(node)
    if (holder === undefined) return
    this.#claimants.delete(node)
    this.#voidClaims(holder, nowMs)
  }

  tick(nowMs: number): void {
    for (const key of this.#contested) this.#resolveConflict(key, nowMs)
    this.#clean()
  }

  #begin(node: string, run: number, nowMs: number): Claimant {
    const earlier = this.#claimants.get(node)
    const holder: Claimant = { node, run, count: 0, hash: 0, unkept: 0, dead: false }
    this.#claimants.set(node, holder)
    if (earlier !== undefined) this.#voidClaims(earlier, nowMs)
    return holder
  }

  #voidClaims(holder: Claimant, nowMs: number): void {
    holder.dead = true
    this.#hasVoidClaims = true
    for (const key of this.#contested) this.#resolveConflict(key, nowMs)
  }

  #claim(holder: Claimant, message: ClientMessage & { type: 'claim' }, nowMs: number): void {
    const { key, time, fresh } = message
    let claim = this.#find(holder, key, time)
    if (claim === null) {
      if (this.claims >= this.#options.claimsMax) {
        holder.unkept++
        if (fresh) this.#emit(holder.node, { type: 'granted', key, time })
        return
      }
      claim = {
        holder,
        time,
        settled: !fresh,
        waits: false,
        sinceMs: nowMs,
        toldMs: Number.NEGATIVE_INFINITY,
        next: null,
      }
      this.#add(key, claim)
    }
    const latest = this.#latest(key)!
    if (latest !== claim && fresh && latest.settled) {
      // The competing claim was granted before this CONNECT arrived, so this CONNECT is the later one, whatever the
      // timestamps show.
      claim.toldMs = nowMs
      this.#emit(holder.node, { type: 'behind', key, time, by: latest.time })
      return
    }
    if (fresh && !claim.settled) claim.waits = true
    else if (fresh) this.#emit(holder.node, { type: 'granted', key, time })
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
      if (nowMs - claim.toldMs < this.#options.againMs) continue
      claim.toldMs = nowMs
      claim.waits = false
      this.#emit(claim.holder.node, { type: 'close', key, time: claim.time })
    }
    if (others === 0) this.#contested.delete(key)
    if (!latest.waits || (others > 0 && nowMs - latest.sinceMs < this.#options.closeMs)) return
    latest.waits = false
    latest.settled = true
    this.#emit(latest.holder.node, { type: 'granted', key, time: latest.time })
  }

  #withdraw(holder: Claimant, key: string, time: number, nowMs: number): void {
    const claim = this.#find(holder, key, time)
    if (claim === null) {
      if (holder.unkept > 0) holder.unkept--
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
    claim.holder.count++
    claim.holder.hash = (claim.holder.hash ^ hashClaim(key, claim.time)) >>> 0
  }

  #remove(key: string, gone: Claim): void {
    this.claims--
    gone.holder.count--
    gone.holder.hash = (gone.holder.hash ^ hashClaim(key, gone.time)) >>> 0
    let before = this.#byKey.get(key)!
    if (before === gone) {
      if (gone.next === null) this.#byKey.delete(key)
      else this.#byKey.set(key, gone.next)
      return
    }
    while (before.next !== gone) before = before.next!
    before.next = gone.next
  }

  #find(holder: Claimant, key: string, time: number): Claim | null {
    for (let claim = this.#byKey.get(key) ?? null; claim !== null; claim = claim.next) {
      if (claim.holder === holder && claim.time === time) return claim
    }
    return null
  }

  #latest(key: string): Claim | null {
    let latest: Claim | null = null
    for (let claim = this.#byKey.get(key) ?? null; claim !== null; claim = claim.next) {
      if (!claim.holder.dead && (latest === null || isLater(claim, latest))) latest = claim
    }
    return latest
  }

  #dropDead(key: string): void {
    for (let claim = this.#byKey.get(key) ?? null; claim !== null; claim = claim.next) {
      if (claim.holder.dead) this.#remove(key, claim)
    }
    if (!this.#byKey.has(key)) this.#contested.delete(key)
  }

  /** Removes the client id claims of departed nodes, a bounded number per tick. */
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
  return a.time > b.time || (a.time === b.time && a.holder.node > b.holder.node)
}
