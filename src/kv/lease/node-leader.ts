import type { LeaseRefused, LeaseRequest, LeaseResponse, NodeIncarnation } from './contract.ts'
import { LeaseGrants } from './grants.ts'
import { type LeaseOptions, NODE_LEASE } from './options.ts'

interface Tracked {
  incarnation: number
  /**
   * True if a client connected to the tracked node uses a session stored in this range. If that node lets its lease
   * expire, the range's leader rejects its requests and marks its sessions as offline.
   */
  attached: boolean
  /** The time by which any lease of the tracked node from an earlier leader or a bulk renewal has expired. */
  untilMs: number
  /**
   * True once the range's leader has decided to bar this node from serving the range's sessions. The decision cannot be
   * undone, because the Raft entry that was proposed for it may still commit.
   */
  fencing: boolean
}

/**
 * Grants nodes leases to serve the persistent sessions stored in one range. It runs on the range's leader, for one Raft
 * term.
 *
 * A node is fenced once all its leases have expired on the leader's clock, by which time it has suspended the affected
 * connections. A restarted node's previous incarnation is fenced immediately. Fencing marks the node's sessions as
 * offline, publishes their wills and removes the node's subscription routes.
 *
 * Fencing goes through the Raft log, so that later leaders know of it. The caller proposes an entry for each node in
 * {@link toFence}, and calls {@link fenced} once that entry is applied.
 */
export class NodeLeader {
  readonly #options: LeaseOptions
  readonly #grants: LeaseGrants
  readonly #electedMs: number
  readonly #nodes = new Map<string, Tracked>()
  /**
   * Earlier runs of nodes that have since restarted, if this range still records sessions as connected to those runs.
   */
  #replaced: NodeIncarnation[] = []
  /**
   * For each node, the highest incarnation that may no longer serve the range's sessions. Lower incarnations may not
   * either.
   */
  readonly #fenced = new Map<string, number>()
  #ready = false
  #version = 0

  /**
   * Creates the lease state of a newly elected range leader. A lease is a node's time-limited right to serve the
   * range's sessions.
   * @param electedMs when this replica became leader. Pass -Infinity if no earlier leader can have granted a lease.
   */
  constructor(electedMs: number, options: LeaseOptions = NODE_LEASE) {
    this.#options = options
    this.#electedMs = electedMs
    this.#grants = new LeaseGrants(electedMs, options)
  }

  /**
   * Lets this leader start granting nodes leases to serve the range's sessions. Call it once the first Raft entry of
   * its term is applied.
   * @param attached the nodes that serve sessions of the range
   * @param fenced each node's latest incarnation that may no longer serve sessions
   * @param version the version of the range's key boundaries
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
   * Gives every node a full lease period to renew its lease, as after an election. Call this when the leader may have
   * stalled, because its clock may be unreliable or renewal requests may be waiting unread.
   */
  clockStalled(nowMs: number): void {
    this.#grants.clockStalled(nowMs)
    for (const node of this.#nodes.values()) node.untilMs = nowMs + this.#options.leaseMs
  }

  /**
   * After a merge, starts tracking the nodes that serve the absorbed range's sessions. Their leases from that range may
   * still be valid, so each is assumed to last a full lease period from `nowMs`.
   */
  adopt(attached: readonly NodeIncarnation[], version: number, nowMs: number): void {
    this.#version = version
    for (const { host, incarnation } of attached) {
      this.attached(host, incarnation)
      const node = this.#nodes.get(host)
      if (node?.incarnation === incarnation) node.untilMs = Math.max(node.untilMs, nowMs + this.#options.leaseMs)
    }
  }

  /**
   * Sets the version of the range's key boundaries, which each split or merge changes. A node that requests a lease
   * with another version is refused.
   */
  bounded(version: number): void {
    this.#version = version
  }

  /** @param requestedMs when the request arrived, if it has waited for a quorum since */
  handleRequest(request: LeaseRequest, nowMs: number, requestedMs = nowMs): LeaseResponse {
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
    const forMs = this.#grants.grant(key(holder, incarnation), 0, nowMs, requestedMs)
    if (forMs === null) return refuse('not-ready')
    return { type: 'granted', holder, incarnation, sequence: request.sequence, index: 0, forMs }
  }

  /** Whether this is the node's latest incarnation that the leader knows, so that its requests replace no other. */
  tracks(host: string, incarnation: number): boolean {
    return this.#nodes.get(host)?.incarnation === incarnation
  }

  /** Records that a bulk renewal may have extended the node's lease until `endMs`. */
  extended(host: string, incarnation: number, endMs: number): void {
    const node = this.#nodes.get(host)
    if (node?.incarnation === incarnation) node.untilMs = Math.max(node.untilMs, endMs)
  }

  /**
   * Records that a node now serves at least one of the sessions stored in this range. An attach needs no lease: the
   * node serves the session only while it has one, and is fenced otherwise.
   */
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
   * Records that a node no longer serves any session of this range. No cleanup is then needed when its right to serve
   * them (its lease) expires.
   */
  detached(host: string, incarnation: number): void {
    const node = this.#nodes.get(host)
    if (node?.incarnation === incarnation && !node.fencing) node.attached = false
    this.#replaced = this.#replaced.filter((other) => other.host !== host || other.incarnation !== incarnation)
  }

  /**
   * Bars one run (incarnation) of a node from serving the range's sessions, without waiting for its lease to expire.
   * This is safe only if the caller knows that the node has already stopped serving them.
   */
  fenceEarly(host: string, incarnation: number): void {
    const node = this.#nodes.get(host)
    if (node?.incarnation === incarnation && node.attached) node.fencing = true
  }

  /**
   * Returns the nodes that may no longer serve this range's sessions, for example because their lease has expired. The
   * leader must fence each through a Raft entry. A node stays in the result until that entry is applied.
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
   * Records that a node's `incarnation`, and all earlier ones, may no longer serve the range's sessions. Call it once
   * the Raft entry that fences the node has been applied.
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

  #isFenced(host: string, incarnation: number): boolean {
    if (incarnation <= (this.#fenced.get(host) ?? -1)) return true
    const node = this.#nodes.get(host)
    if (node === undefined) return false
    return incarnation < node.incarnation || (incarnation === node.incarnation && node.fencing)
  }

  /**
   * Starts tracking a node's incarnation. If its previous incarnation still has sessions in this range, that one is
   * queued for fencing, which marks those sessions as offline.
   */
  #track(host: string, incarnation: number): void {
    const node = this.#nodes.get(host)
    if (node?.incarnation === incarnation) return
    if (node?.attached) this.#replaced.push({ host, incarnation: node.incarnation })
    // The previous leader may have granted this node a lease to serve the range's sessions. Assume that it did, and
    // that the lease lasts for a full lease period after our election.
    const untilMs = this.#electedMs + this.#options.leaseMs
    this.#nodes.set(host, { incarnation, attached: false, untilMs, fencing: false })
  }
}

function key(host: string, incarnation: number): string {
  return `${host}\0${incarnation}`
}
