import type { LeaseRefused, LeaseRequest, LeaseResponse, NodeIncarnation } from './contract.ts'
import { LeaseGrants } from './grants.ts'
import { type LeaseOptions, NODE_LEASE } from './options.ts'

interface Tracked {
  incarnation: number
  /**
   * True if the node serves a session stored in this range. When such a node's leases expire, the range's leader fences
   * it (rejects its further requests) and detaches its sessions.
   */
  attached: boolean
  /**
   * A previous leader may have granted the tracked node a lease that this leader does not know about. This is the time
   * by which any such lease has expired.
   */
  untilMs: number
  /**
   * True once the leader has decided to fence the node, that is, to bar it from serving the range's sessions. The
   * decision cannot be undone, because the proposed Raft entry may still commit.
   */
  fencing: boolean
}

/**
 * Grants the leases that allow nodes to serve the persistent sessions of one `inbox` range. It runs on the range's
 * leader, for one Raft term.
 *
 * A node that loses its lease is fenced: its sessions are detached, their wills are published and its routes are
 * removed. This happens once all of the node's leases have expired on the leader's clock. By then, the node has closed
 * the affected connections. A node's new incarnation fences its old one immediately.
 *
 * Each fence is recorded in a Raft entry, so later leaders find it in the range's state. The driver proposes an entry
 * for each node that {@link toFence} returns, and calls {@link fenced} once that entry is applied.
 */
export class NodeLeader {
  readonly #options: LeaseOptions
  readonly #grants: LeaseGrants
  readonly #electedMs: number
  readonly #nodes = new Map<string, Tracked>()
  /** Earlier incarnations (processes) of restarted nodes that still have sessions attached in this range. */
  #replaced: NodeIncarnation[] = []
  /**
   * For each node, the highest incarnation number that is fenced, that is, barred from serving the range's sessions.
   * All lower incarnations of that node are fenced too.
   */
  readonly #fenced = new Map<string, number>()
  #ready = false
  #version = 0

  /**
   * @param electedMs the time at which this replica became leader. Pass -Infinity if no earlier leader can have granted
   * a node a lease to serve the range's sessions.
   */
  constructor(electedMs: number, options: LeaseOptions = NODE_LEASE) {
    this.#options = options
    this.#electedMs = electedMs
    this.#grants = new LeaseGrants(electedMs, options)
  }

  /**
   * Lets this leader start granting node leases, which entitle nodes to serve the range's sessions. Call it once the
   * first Raft entry of its term is applied.
   * @param attached the nodes that have sessions in the range
   * @param fenced for each node, the highest incarnation that is barred from serving sessions
   * @param version the version of the range's boundaries
   */
  ready(attached: readonly NodeIncarnation[], fenced: readonly NodeIncarnation[], version: number): void {
    this.#ready = true
    this.#version = version
    this.#grants.ready()
    for (const { host, incarnation } of fenced) this.fenced(host, incarnation)
    this.adopt(attached, version, this.#electedMs)
  }

  confirmed(sentMs: number): void {
    this.#grants.confirmed(sentMs)
  }

  /**
   * Call this when the leader's clock may have stalled, or when nodes' requests to renew their leases may be waiting
   * unread. As after an election, every node then gets a full lease period to renew its lease on this range's sessions.
   */
  clockStalled(nowMs: number): void {
    this.#grants.clockStalled(nowMs)
    for (const node of this.#nodes.values()) node.untilMs = nowMs + this.#options.leaseMs
  }

  /**
   * Called after this range has absorbed another range in a merge. Some nodes may still hold valid leases to serve the
   * absorbed range's sessions, so this leader starts tracking those nodes.
   */
  adopt(attached: readonly NodeIncarnation[], version: number, nowMs: number): void {
    this.#version = version
    for (const { host, incarnation } of attached) {
      this.attached(host, incarnation)
      const node = this.#nodes.get(host)
      if (node?.incarnation === incarnation) node.untilMs = Math.max(node.untilMs, nowMs + this.#options.leaseMs)
    }
  }

  /** Sets the version of the range's key boundaries. Lease requests that carry another version are refused. */
  bounded(version: number): void {
    this.#version = version
  }

  handleRequest(request: LeaseRequest, nowMs: number): LeaseResponse {
    const { holder, incarnation } = request
    const refuse = (reason: LeaseRefused['reason']): LeaseRefused => ({
      type: 'refused',
      holder,
      incarnation,
      sequence: request.sequence,
      reason,
    })
    if (!this.#ready) return refuse('not-ready')
    if (this.#isFenced(holder, incarnation)) return refuse('fenced')
    this.#track(holder, incarnation)
    if (request.version !== this.#version) return refuse('version')
    const forMs = this.#grants.grant(key(holder, incarnation), 0, nowMs)
    if (forMs === null) return refuse('not-ready')
    return { type: 'granted', holder, incarnation, sequence: request.sequence, index: 0, forMs }
  }

  /**
   * True if the node holds a valid lease to serve this range's sessions. The leader checks this before it proposes to
   * attach a session to that node.
   */
  mayAttach(host: string, incarnation: number, nowMs: number): boolean {
    return !this.#isFenced(host, incarnation) && this.#grants.endMs(key(host, incarnation), nowMs) !== null
  }

  /** Records that a node has started serving its first session stored in this range. */
  attached(host: string, incarnation: number): void {
    if (incarnation <= (this.#fenced.get(host) ?? -1)) return
    const node = this.#nodes.get(host)
    if (node !== undefined && node.incarnation > incarnation) {
      if (!this.#replaced.some((other) => other.host === host && other.incarnation === incarnation)) {
        this.#replaced.push({ host, incarnation })
      }
      return
    }
    this.#track(host, incarnation)
    this.#nodes.get(host)!.attached = true
  }

  /**
   * Records that a node no longer serves any session of this range. The leader then has no sessions to detach when that
   * node's lease on the range expires.
   */
  detached(host: string, incarnation: number): void {
    const node = this.#nodes.get(host)
    if (node?.incarnation === incarnation && !node.fencing) node.attached = false
    this.#replaced = this.#replaced.filter((other) => other.host !== host || other.incarnation !== incarnation)
  }

  /**
   * Fences a node's incarnation (bars it from serving the range's sessions) before its lease has expired. The caller
   * must know that the node has already suspended those sessions.
   */
  fenceEarly(host: string, incarnation: number): void {
    const node = this.#nodes.get(host)
    if (node?.incarnation === incarnation && node.attached) node.fencing = true
  }

  /**
   * Returns the nodes that must be fenced, that is, barred from serving the range's sessions. The leader proposes one
   * Raft entry for each. A node stays in the result until its entry is applied.
   */
  toFence(nowMs: number): NodeIncarnation[] {
    if (!this.#ready) return []
    const gone = [...this.#replaced]
    for (const [host, node] of this.#nodes) {
      const endMs = this.#grants.endMs(key(host, node.incarnation), nowMs) ?? Number.NEGATIVE_INFINITY
      if (!node.fencing && (endMs > nowMs || node.untilMs > nowMs)) continue
      if (!node.attached) this.#nodes.delete(host)
      else {
        node.fencing = true
        gone.push({ host, incarnation: node.incarnation })
      }
    }
    return gone
  }

  /**
   * Records that the Raft entry that fences a node's incarnation has been applied. That incarnation and all earlier
   * ones may no longer serve the range's sessions.
   */
  fenced(host: string, incarnation: number): void {
    this.#fenced.set(host, Math.max(incarnation, this.#fenced.get(host) ?? incarnation))
    if ((this.#nodes.get(host)?.incarnation ?? Number.POSITIVE_INFINITY) <= incarnation) this.#nodes.delete(host)
    this.#replaced = this.#replaced.filter((other) => other.host !== host || other.incarnation > incarnation)
  }

  /**
   * A node needs a lease to serve this range's sessions. Returns the next time at which such a lease expires, so that
   * the leader can then detach that node's sessions. Returns null if there is no such time.
   */
  nextMs(nowMs: number): number | null {
    const ends: number[] = []
    for (const [host, node] of this.#nodes) {
      if (!node.attached || node.fencing) continue
      ends.push(Math.max(node.untilMs, this.#grants.endMs(key(host, node.incarnation), nowMs) ?? nowMs))
    }
    return ends.length === 0 ? null : Math.min(...ends)
  }

  /**
   * True while any node has sessions in this range, or still holds a valid lease to serve them. During that time, the
   * Raft group must keep ticking even if it is idle.
   */
  held(nowMs: number): boolean {
    return this.#grants.nextMs(nowMs) !== null || [...this.#nodes.values()].some(({ attached }) => attached)
  }

  #isFenced(host: string, incarnation: number): boolean {
    if (incarnation <= (this.#fenced.get(host) ?? -1)) return true
    const node = this.#nodes.get(host)
    if (node === undefined) return false
    return incarnation < node.incarnation || (incarnation === node.incarnation && node.fencing)
  }

  /**
   * Starts tracking the leases of one incarnation (run) of a node. An older incarnation of that node may still have
   * sessions in this range. It is then queued to be fenced: barred from serving them, so that they are detached.
   */
  #track(host: string, incarnation: number): void {
    const node = this.#nodes.get(host)
    if (node?.incarnation === incarnation) return
    if (node?.attached) this.#replaced.push({ host, incarnation: node.incarnation })
    // An earlier leader may have granted the node a lease to serve this range's sessions. Assume that such a lease
    // expires one full lease period after the current leader's election.
    const untilMs = this.#electedMs + this.#options.leaseMs
    this.#nodes.set(host, { incarnation, attached: false, untilMs, fencing: false })
  }
}

function key(host: string, incarnation: number): string {
  return `${host}\0${incarnation}`
}
